// SPDX-License-Identifier: Apache-2.0
#include "preload/engine/seal.h"

#include "lib/wire/access.h"
#include "preload/engine/bulk_gcm.h"
#include "preload/engine/sys.h"

#if !__STDC_HOSTED__
// Debian builds BearSSL with hardening; these two are what is left of the C library in it.
extern "C" {
[[noreturn, gnu::visibility("hidden")]] void __stack_chk_fail();
[[gnu::visibility("hidden")]] void* __memcpy_chk(void* to, const void* from, unsigned long bytes, unsigned long room);
}
void __stack_chk_fail() { __builtin_trap(); }
void* __memcpy_chk(void* to, const void* from, unsigned long bytes, unsigned long room) {
  if (bytes > room) __builtin_trap();
  return memcpy(to, from, bytes);
}
#endif
#ifdef OMIG_OPENSSL_GCM
// OpenSSL's key schedule chooses by these bits between equivalent forms. Without any it takes the plainest.
extern "C" [[gnu::visibility("hidden")]] const unsigned OPENSSL_ia32cap_P[16] = {};
#endif

namespace omig::engine {
namespace {

constexpr u64 kCanaryAt = 0x28;
alignas(16) constexpr u8 kOurFs[kCanaryAt + 8] = {};

constexpr u32 kMostAuthenticated = sizeof(wire::RecordHead) + sizeof(wire::Hello);

// The head, and the hello: what is authenticated and not encrypted.
u32 authenticated(u8* to, const wire::RecordHead& head, const wire::Hello* hello) {
  memcpy(to, &head, sizeof head);
  if (hello == nullptr) return sizeof head;
  memcpy(to + sizeof head, hello, sizeof *hello);
  return kMostAuthenticated;
}

void key_stream(const u8* key, const u8* nonce, u8* to, u64 bytes) {
  memset(to, 0, bytes);
  br_chacha20_ct_run(key, nonce, 0, to, bytes);
}

void set_key(Direction& d) {
  if (d.cipher != wire::Cipher::aes128_gcm) return;
  constexpr u64 kAesKeyBytes = 16;
  br_aes_x86ni_ctr_init(&d.aes, d.key, kAesKeyBytes);
  constexpr u8 kZeros[wire::kNonceBytes] = {};
  memset(d.hash_key, 0, sizeof d.hash_key);
  br_aes_x86ni_ctr_run(&d.aes, kZeros, 0, d.hash_key, sizeof d.hash_key);
}

void begin(Direction& d, const u8* key, wire::Cipher cipher) {
  memcpy(d.key, key, sizeof d.key);
  d.count = 0;
  d.cipher = cipher;
  d.bulk = Direction::Bulk::unknown;
  set_key(d);
}

void next_nonce(Direction& d, u8* nonce) {
  if (d.count != 0 && d.count % wire::kRecordsPerKey == 0) {
    u8 all[wire::kNonceBytes];
    memset(all, 0xff, sizeof all);
    u8 next[wire::kKeyBytes];
    key_stream(d.key, all, next, sizeof next);
    memcpy(d.key, next, sizeof next);
    set_key(d);
  }
  memset(nonce, 0, wire::kNonceBytes);
  memcpy(nonce + wire::kNonceBytes - sizeof d.count, &d.count, sizeof d.count);
  ++d.count;
}

void big_endian(u8* to, u64 value) {
  for (int i = 0; i < 8; ++i) to[i] = static_cast<u8>(value >> (56 - 8 * i));
}

// Makes GCM's tag (NIST SP 800-38D, 7.1) of the hash over what is authenticated and what is encrypted.
void end_tag(Direction& d, const u8* nonce, u32 count, u32 extra_bytes, u8* hash, u8* tag) {
  u8 lengths[16];
  big_endian(lengths, extra_bytes * 8ull);
  big_endian(lengths + 8, count * 8ull);
  br_ghash_pclmul(hash, d.hash_key, lengths, sizeof lengths);
  br_aes_x86ni_ctr_run(&d.aes, nonce, 1, hash, wire::kTagBytes);
  memcpy(tag, hash, wire::kTagBytes);
}

bool has_bulk(Direction& d) {
  using Bulk = Direction::Bulk;
  if (d.bulk == Bulk::unknown) d.bulk = BulkGcm::is_usable() ? Bulk::usable : Bulk::unusable;
  return d.bulk == Bulk::usable;
}

// Encrypts or decrypts in place, and gives the tag.
void gcm(Direction& d, bool encrypts, const u8* nonce, u8* bytes, u32 count, const u8* extra, u32 extra_bytes,
         u8* tag) {
  constexpr u32 kFirstBlock = 2, kBlockBytes = 16, kLargeBytes = 8192;
  u8 hash[16] = {};
  br_ghash_pclmul(hash, d.hash_key, extra, extra_bytes);
  u32 done = 0;
  if (count >= kLargeBytes && has_bulk(d))
    done = BulkGcm(d.key, d.hash_key).run(encrypts, nonce, kFirstBlock, bytes, count, hash);
  if (!encrypts) br_ghash_pclmul(hash, d.hash_key, bytes + done, count - done);
  br_aes_x86ni_ctr_run(&d.aes, nonce, kFirstBlock + done / kBlockBytes, bytes + done, count - done);
  if (encrypts) br_ghash_pclmul(hash, d.hash_key, bytes + done, count - done);
  end_tag(d, nonce, count, extra_bytes, hash, tag);
}

// In constant time.
bool same(const u8* a, const u8* b) {
  u8 differs = 0;
  for (u32 i = 0; i < wire::kTagBytes; ++i) differs = static_cast<u8>(differs | (a[i] ^ b[i]));
  return differs == 0;
}

// Calls `use` with a function that writes the wire::PageDigest of some bytes. It will be used for `total_bytes`.
template <typename Use>
void with_digest(const u8* key, u64 total_bytes, const Use& use) {
  constexpr u8 kNonce[wire::kNonceBytes] = {};
  constexpr u64 kManyBytes = 256 << 10;
  u8 long_key[wire::kKeyBytes] = {};
  memcpy(long_key, key, wire::kDigestKeyBytes);
  Direction d;
  begin(d, long_key, wire::Cipher::aes128_gcm);
  const auto use_with = [&](const BulkGcm* bulk) {
    use([&](const u8* bytes, u32 count, u8* digest) {
      u8 hash[16] = {};
      const u32 whole_blocks = bulk != nullptr ? count - count % sizeof hash : 0;
      if (whole_blocks != 0) bulk->absorb(bytes, whole_blocks, hash);
      br_ghash_pclmul(hash, d.hash_key, bytes + whole_blocks, count - whole_blocks);
      end_tag(d, kNonce, 0, count, hash, digest);
    });
  };
  if (total_bytes < kManyBytes || !has_bulk(d)) return use_with(nullptr);
  const BulkGcm bulk(d.key, d.hash_key);
  use_with(&bulk);
}

}  // namespace

void use_our_fs() { sys(__NR_arch_prctl, kSetFs, addr(kOurFs)); }

wire::Cipher best_cipher() {
  u32 a = 1, b, c = 0, d;
  asm volatile("cpuid" : "+a"(a), "=b"(b), "+c"(c), "=d"(d));
  constexpr u32 kPclmul = 1u << 1, kSse41 = 1u << 19, kAes = 1u << 25;
  constexpr u32 kAll = kPclmul | kSse41 | kAes;
  return (c & kAll) == kAll ? wire::Cipher::aes128_gcm : wire::Cipher::chacha20_poly1305;
}

void begin_seals(Seals& seals, const u8* token, const wire::Hello& hello) {
  u8 keys[2 * wire::kKeyBytes];
  key_stream(token, hello.nonce, keys, sizeof keys);
  begin(seals.out, keys, hello.cipher);
  begin(seals.in, keys + wire::kKeyBytes, hello.cipher);
  memcpy(seals.nonce, hello.nonce, sizeof seals.nonce);
  seals.is_of_newborn = false;
  memset(keys, 0, sizeof keys);
}

void seal(Direction& d, const wire::RecordHead& head, u8* bytes, const wire::Hello* hello) {
  const u32 count = head.bytes;
  u8 nonce[wire::kNonceBytes], extra[kMostAuthenticated];
  const u32 extra_bytes = authenticated(extra, head, hello);
  next_nonce(d, nonce);
  if (d.cipher == wire::Cipher::aes128_gcm) {
    gcm(d, true, nonce, bytes, count, extra, extra_bytes, bytes + count);
  } else {
    br_poly1305_ctmulq_run(d.key, nonce, bytes, count, extra, extra_bytes, bytes + count, &br_chacha20_ct_run, 1);
  }
}

bool unseal(Direction& d, const wire::RecordHead& head, u8* bytes) {
  const u32 count = head.bytes;
  u8 nonce[wire::kNonceBytes], extra[kMostAuthenticated], tag[wire::kTagBytes];
  const u32 extra_bytes = authenticated(extra, head, nullptr);
  next_nonce(d, nonce);
  if (d.cipher == wire::Cipher::aes128_gcm) {
    gcm(d, false, nonce, bytes, count, extra, extra_bytes, tag);
  } else {
    br_poly1305_ctmulq_run(d.key, nonce, bytes, count, extra, extra_bytes, tag, &br_chacha20_ct_run, 0);
  }
  return same(tag, bytes + count);
}

void dirty_and_digest(const u8* key, const wire::PageRun& pages, wire::PageDigest* digests) {
  with_digest(key, pages.bytes, [&](const auto& digest) {
    for (u64 at = pages.address; at < pages.address + pages.bytes; at += kPageSize) {
      asm volatile("lock orb $0, (%0)" : : "r"(at) : "memory", "cc");
      digest(reinterpret_cast<const u8*>(at), kPageSize, reinterpret_cast<u8*>(digests++));
    }
  });
}

void digest_memory(const u8* key, const wire::PageRun& pages, u8* buffer, u8* digests) {
  const long self = sys(__NR_gettid);
  with_digest(key, pages.bytes, [&](const auto& digest) {
    for (u64 done = 0, bytes = 0; done < pages.bytes; done += bytes, digests += sizeof(wire::PageDigest)) {
      bytes = pages.bytes - done < wire::kDigestBlockBytes ? pages.bytes - done : wire::kDigestBlockBytes;
      const wire::PageRun ours{addr(buffer), bytes};
      const wire::PageRun shared{pages.address + done, bytes};
      if (buffer == nullptr)
        digest(reinterpret_cast<const u8*>(shared.address), static_cast<u32>(bytes), digests);
      else if (sys(__NR_process_vm_readv, self, addr(&ours), 1, addr(&shared), 1, 0) == static_cast<long>(bytes))
        digest(buffer, static_cast<u32>(bytes), digests);
      else
        memset(digests, 0, sizeof(wire::PageDigest));
    }
  });
}

void read_and_digest(const wire::FileDigestRequest& request, u8* buffer, u8* digests) {
  constexpr u64 kBytes = wire::FileDigestRequest::kBlockBytes;
  with_digest(request.key, request.blocks * kBytes, [&](const auto& digest) {
    for (u32 i = 0; i < request.blocks; ++i)
      if (const long got = sys(__NR_pread64, request.fd, addr(buffer), kBytes, request.offsets[i]); got >= 0)
        digest(buffer, static_cast<u32>(got), digests + i * sizeof(wire::PageDigest));
  });
}

}  // namespace omig::engine
