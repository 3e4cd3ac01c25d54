// SPDX-License-Identifier: Apache-2.0
// OpenSSL's AES-GCM for large records. It encrypts and hashes in one pass, and so is about twice as fast as BearSSL's.
//
// These are the assembly routines from OpenSSL's static library, which need nothing of a C library. They are not part
// of its public interface, so the build uses them only where it finds them. The engine's tests exchange large records
// with a host that uses the public one.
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
  static bool is_usable() {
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

  // Continues `hash` over whole blocks.
  void absorb(const u8* bytes, u32 count, u8* hash) const { gcm_ghash_avx(hash, hash_.table, bytes, count); }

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
