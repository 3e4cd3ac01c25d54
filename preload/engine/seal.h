// SPDX-License-Identifier: Apache-2.0
// What travels on a link is sealed (lib/wire/link.h says how). The primitives are BearSSL's: it needs no C library, and
// has AES by the processor's instructions. Its objects are Debian's and look for a stack protector's canary at
// %fs:0x28, so a deputy's FS points to use_our_fs's place in the engine's image; the program's own comes back with its
// registers.
#pragma once

#include <bearssl.h>

#include "lib/wire/pages.h"

namespace omig::engine {

// One direction of a link.
struct Direction {
  u8 key[wire::kKeyBytes];
  u64 count;  // records so far
  wire::Cipher cipher;
  enum class Bulk : u32 { unknown, usable, unusable } bulk;  // See BulkGcm::is_usable.
  u8 hash_key[16];                                           // of GHASH
  br_aes_x86ni_ctr_keys aes;
};

struct Seals {
  Direction out, in;
  u8 nonce[wire::kNonceBytes];  // of the link's hello, which is its name
  bool is_of_newborn;           // Nobody watches the first link of a new deputy until the host has it.
};

void use_our_fs();

wire::Cipher best_cipher();
void begin_seals(Seals& seals, const u8* token, const wire::Hello& hello);
// Encrypts head.bytes in place and writes the tag behind. `hello`: authenticated as well, if it is the first record;
// else null.
void seal(Direction& d, const wire::RecordHead& head, u8* bytes, const wire::Hello* hello);
// The tag stands behind the bytes. False: they are not as they were sealed, or not the next ones.
bool unseal(Direction& d, const wire::RecordHead& head, u8* bytes);

// Writes to each of these pages without changing it, and gives its digest. They must be writable.
void dirty_and_digest(const u8* key, const wire::PageRun& pages, wire::PageDigest* digests);
// Gives the digests for wire::Access::digest. The kernel copies each block to `buffer` first, so that none can
// fault. Without a buffer they are read in place.
void digest_memory(const u8* key, const wire::PageRun& pages, u8* buffer, u8* digests);
void read_and_digest(const wire::FileDigestRequest& request, u8* buffer, u8* digests);

}  // namespace omig::engine
