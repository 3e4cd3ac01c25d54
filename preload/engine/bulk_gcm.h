// SPDX-License-Identifier: Apache-2.0
// OpenSSL's AES-GCM for large records. It encrypts and hashes in one pass, and so is about twice as fast as BearSSL's.
//
// These are the assembly routines from OpenSSL's static library, which need nothing of a C library. They are not part
// of its public interface, so they must give known answers: in the build (check_gcm.cpp), and before a link first uses
// them.
#pragma once

#include "lib/wire/link.h"

#ifdef OMIG_OPENSSL_GCM
extern "C" {
[[gnu::visibility("hidden")]] int aesni_set_encrypt_key(const void* key, int bits, void* schedule);
[[gnu::visibility("hidden")]] void gcm_init_avx(void* table, const void* hash_key);
[[gnu::visibility("hidden")]] void gcm_ghash_avx(void* hash, const void* table, const void* in, unsigned long bytes);
[[gnu::visibility("hidden")]] unsigned long aesni_gcm_encrypt(const void* in, void* out, unsigned long bytes,
                                                              const void* schedule, void* counter, void* hash);
[[gnu::visibility("hidden")]] unsigned long aesni_gcm_decrypt(const void* in, void* out, unsigned long bytes,
                                                              const void* schedule, void* counter, void* hash);
}
#endif

namespace omig::engine {

#ifdef OMIG_OPENSSL_GCM

class BulkGcm {
 public:
  // Asking the processor is slow in a virtual machine, so callers remember the answer.
  static bool is_usable() { return runs_here() && gives_known_answers(); }

  static bool runs_here() {
    constexpr u32 kNeeded = 1U << 22 | 1U << 27 | 1U << 28;  // MOVBE, OSXSAVE and AVX
    constexpr u32 kVectorState = 6;
    u32 a = 1;
    u32 b = 0;
    u32 c = 0;
    u32 d = 0;
    asm volatile("cpuid" : "+a"(a), "=b"(b), "+c"(c), "=d"(d));
    if ((c & kNeeded) != kNeeded) return false;
    asm volatile("xgetbv" : "=a"(a), "=d"(d) : "c"(0));
    return (a & kVectorState) == kVectorState;
  }

  // The key is the bytes 0 to 15, the nonce its start, and the text counts up from 0. kHash is the ciphertext's GHASH
  // by NIST SP 800-38D, so it vouches for every byte of that.
  static bool gives_known_answers() {
    constexpr u32 kBytes = 576;
    constexpr u64 kKey[2] = {0x0706050403020100, 0x0f0e0d0c0b0a0908};
    constexpr u64 kHashKey[2] = {0x825b8f87373ba1c6, 0x79d8c8a162814f6f};
    constexpr u64 kHash[2] = {0x585ea1459d26b410, 0xdf0131e469c1c3db};
    const auto* const key = reinterpret_cast<const u8*>(kKey);
    BulkGcm gcm(key, reinterpret_cast<const u8*>(kHashKey));
    u8 text[kBytes];
    for (u32 i = 0; i < kBytes; ++i) text[i] = static_cast<u8>(i);
    u8 hashes[3][sizeof kHash] = {};
    bool is_right = gcm.run(true, key, 2, text, kBytes, hashes[0]) == kBytes;
    gcm.absorb(text, kBytes, hashes[1]);
    is_right = is_right && gcm.run(false, key, 2, text, kBytes, hashes[2]) == kBytes;
    for (const auto& hash : hashes) is_right = is_right && __builtin_memcmp(hash, kHash, sizeof kHash) == 0;
    for (u32 i = 0; i < kBytes; ++i) is_right = is_right && text[i] == static_cast<u8>(i);
    return is_right;
  }

  BulkGcm(const u8* key, const u8* hash_key) {
    aesni_set_encrypt_key(key, 128, schedule_);
    __builtin_memcpy(hash_.key, hash_key, sizeof hash_.key);
    for (u64& half : hash_.key) half = __builtin_bswap64(half);
    gcm_init_avx(hash_.table, hash_.key);
  }

  // Works in place on as many whole blocks as it likes, from the counter `block` on, and continues `hash` over their
  // ciphertext. Returns how many bytes that were.
  u32 run(bool encrypts, const u8* nonce, u32 block, u8* bytes, u32 count, u8* hash) {
    u32 counter[4];
    __builtin_memcpy(counter, nonce, wire::kNonceBytes);
    counter[3] = __builtin_bswap32(block);
    __builtin_memcpy(hash_.value, hash, sizeof hash_.value);
    const u64 done =
        (encrypts ? aesni_gcm_encrypt : aesni_gcm_decrypt)(bytes, bytes, count, schedule_, counter, &hash_);
    __builtin_memcpy(hash, hash_.value, sizeof hash_.value);
    return static_cast<u32>(done);
  }

  // Continues `hash` over whole blocks. The processor's own prefetch ends with each page, and a hint cannot fault.
  void absorb(const u8* bytes, u32 count, u8* hash) const {
    constexpr u32 kPieceBytes = 1024, kLineBytes = 64;
    for (u32 done = 0; done < count; done += kPieceBytes) {
      for (u32 line = 0; line < kPieceBytes; line += kLineBytes)
        asm volatile("prefetcht1 (%0)" : : "r"(reinterpret_cast<u64>(bytes) + done + kPageSize + line));
      gcm_ghash_avx(hash, hash_.table, bytes + done, count - done < kPieceBytes ? count - done : kPieceBytes);
    }
  }

 private:
  // The routines find the table by its distance from the value.
  struct {
    alignas(16) u8 value[16];
    u64 key[2];
    u8 table[256];
  } hash_;
  alignas(16) u8 schedule_[256];
};

#else

class BulkGcm {
 public:
  static bool is_usable() { return false; }
  BulkGcm(const u8* /*key*/, const u8* /*hash_key*/) {}
  static u32 run(bool, const u8*, u32, u8*, u32, u8*) { return 0; }
  static void absorb(const u8*, u32, u8*) {}
};

#endif

}  // namespace omig::engine
