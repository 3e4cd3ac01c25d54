// SPDX-License-Identifier: Apache-2.0
#include "preload/next_function.h"

#include <elf.h>

#include "lib/base/types.h"

namespace omig {

// These are the public parts of glibc's link_map and r_debug.
struct LinkMap {
  u64 base;
  const char* name;
  const Elf64_Dyn* dynamic;
  const LinkMap* next;
};
struct LoaderState {
  int version;
  const LinkMap* first;
};

[[gnu::weak, gnu::visibility("default")]] extern const LoaderState loader_state asm("_r_debug");
[[gnu::visibility("hidden")]] extern const Elf64_Dyn own_dynamic_section asm("_DYNAMIC");

namespace {

// The loader has added the base to these addresses, unless the dynamic section is read-only.
template <typename Entry>
const Entry* table_of(const LinkMap& object, i64 tag) {
  for (const Elf64_Dyn* entry = object.dynamic; entry->d_tag != DT_NULL; ++entry)
    if (const u64 address = entry->d_un.d_ptr; entry->d_tag == tag)
      return reinterpret_cast<const Entry*>(address < object.base ? object.base + address : address);
  return nullptr;
}

bool are_equal(const char* name, const char* other) {
  while (*name != 0 && *name == *other) ++name, ++other;
  return *name == *other;
}

// Returns the symbol's default version, or an obsolete one if the object has no other.
const Elf64_Sym* find_symbol(const LinkMap& object, const u32* hash_table, const char* name) {
  constexpr u16 kObsolete = 0x8000;
  const auto* const symbols = table_of<Elf64_Sym>(object, DT_SYMTAB);
  const auto* const names = table_of<char>(object, DT_STRTAB);
  const auto* const versions = table_of<u16>(object, DT_VERSYM);
  const u32 bucket_count = hash_table[0], first_hashed = hash_table[1], filter_words = hash_table[2];
  const u32* const buckets = hash_table + 4 + 2 * filter_words;
  u32 hash = 5381;
  for (const char* at = name; *at != 0; ++at) hash = 33 * hash + static_cast<u8>(*at);
  const Elf64_Sym* found = nullptr;
  for (u32 index = bucket_count != 0 ? buckets[hash % bucket_count] : 0; index != 0; ++index) {
    if (symbols[index].st_shndx != SHN_UNDEF && are_equal(name, names + symbols[index].st_name)) {
      found = &symbols[index];
      if (versions == nullptr || (versions[index] & kObsolete) == 0) break;
    }
    const bool ends_chain = (buckets[bucket_count + index - first_hashed] & 1) != 0;
    if (ends_chain) break;
  }
  return found;
}

}  // namespace

void* find_without_loader(const char* name) {
  const LinkMap* object = &loader_state != nullptr ? loader_state.first : nullptr;
  while (object != nullptr && object->dynamic != &own_dynamic_section) object = object->next;
  while (object != nullptr && (object = object->next) != nullptr) {
    const auto* const hash_table = table_of<u32>(*object, DT_GNU_HASH);
    if (hash_table == nullptr) return nullptr;
    if (const Elf64_Sym* const symbol = find_symbol(*object, hash_table, name))
      return ELF64_ST_TYPE(symbol->st_info) == STT_FUNC ? reinterpret_cast<void*>(object->base + symbol->st_value)
                                                        : nullptr;
  }
  return nullptr;
}

}  // namespace omig
