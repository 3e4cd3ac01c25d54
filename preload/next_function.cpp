// SPDX-License-Identifier: Apache-2.0
#include "preload/next_function.h"

#include <elf.h>

#include "lib/base/types.h"

extern "C" [[gnu::weak]] void* dlsym(void* handle, const char* name);

namespace omig {

// These are the parts of link_map and r_debug that loaders keep for debuggers.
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

[[gnu::weak, gnu::visibility("default")]] extern const LoaderState glibcs_loader asm("_r_debug");
[[gnu::weak, gnu::visibility("default")]] extern const LoaderState* const musls_loader asm("_dl_debug_addr");
[[gnu::visibility("hidden")]] extern const Elf64_Dyn own_dynamic_section asm("_DYNAMIC");

namespace {

const LinkMap* own_object() {
  const LoaderState* const loader = &musls_loader != nullptr ? musls_loader : &glibcs_loader;
  const LinkMap* object = loader != nullptr ? loader->first : nullptr;
  while (object != nullptr && object->dynamic != &own_dynamic_section) object = object->next;
  return object;
}

// glibc has added the base to the addresses of a dynamic section, unless that is read-only. The base may be negative.
u64 address_in(const LinkMap& object, u64 value) {
  const auto distance = [&](u64 at) {
    return __builtin_labs(static_cast<i64>(at - reinterpret_cast<u64>(object.dynamic)));
  };
  return distance(value) <= distance(value + object.base) ? value : value + object.base;
}

class SymbolTable {
 public:
  explicit SymbolTable(const LinkMap& object) {
    for (const Elf64_Dyn* entry = object.dynamic; entry->d_tag != DT_NULL; ++entry) {
      const u64 address = address_in(object, entry->d_un.d_ptr);
      if (entry->d_tag == DT_SYMTAB) symbols_ = reinterpret_cast<const Elf64_Sym*>(address);
      if (entry->d_tag == DT_STRTAB) names_ = reinterpret_cast<const char*>(address);
      if (entry->d_tag == DT_VERSYM) versions_ = reinterpret_cast<const u16*>(address);
      if (entry->d_tag == DT_GNU_HASH) gnu_hash_ = reinterpret_cast<const u32*>(address);
      if (entry->d_tag == DT_HASH) sysv_hash_ = reinterpret_cast<const u32*>(address);
    }
  }

  // Returns the symbol's default version. glibc keeps some functions only as obsolete ones, for older programs.
  const Elf64_Sym* find(const char* name) const {
    const Elf64_Sym* const current = find(name, false);
    const Elf64_Sym* const any = current != nullptr ? current : find(name, true);
    return any == current || is_glibc() ? any : nullptr;
  }

  // Each version that an object defines is a symbol of it too.
  bool is_glibc() const { return find("GLIBC_PRIVATE", true) != nullptr; }

 private:
  struct Indices {
    u32 begin = 0, end = 0;
  };

  const Elf64_Sym* find(const char* name, bool takes_obsolete) const {
    constexpr u16 kObsolete = 0x8000;
    for (auto [index, end] = candidates(name); index < end; ++index)
      if (defines(symbols_[index], name) &&
          (takes_obsolete || versions_ == nullptr || (versions_[index] & kObsolete) == 0))
        return &symbols_[index];
    return nullptr;
  }

  // Few objects have only the older kind of hash table, so all their symbols are compared.
  Indices candidates(const char* name) const {
    if (gnu_hash_ == nullptr) return {0, sysv_hash_ != nullptr ? sysv_hash_[1] : 0};
    const u32 bucket_count = gnu_hash_[0], first_hashed = gnu_hash_[1], filter_words = gnu_hash_[2];
    const u32* const buckets = gnu_hash_ + 4 + 2 * filter_words;
    u32 hash = 5381;
    for (; *name != 0; ++name) hash = 33 * hash + static_cast<u8>(*name);
    const u32 first = bucket_count != 0 ? buckets[hash % bucket_count] : 0;
    if (first == 0) return {};
    u32 last = first;
    while ((buckets[bucket_count + last - first_hashed] & 1) == 0) ++last;
    return {first, last + 1};
  }

  bool defines(const Elf64_Sym& symbol, const char* name) const {
    if (symbol.st_shndx == SHN_UNDEF || ELF64_ST_BIND(symbol.st_info) == STB_LOCAL) return false;
    const char* own = names_ + symbol.st_name;
    while (*name != 0 && *name == *own) ++name, ++own;
    return *name == *own;
  }

  const Elf64_Sym* symbols_ = nullptr;
  const char* names_ = nullptr;
  const u16* versions_ = nullptr;
  const u32* gnu_hash_ = nullptr;
  const u32* sysv_hash_ = nullptr;
};

struct Definition {
  void* address = nullptr;
  bool is_glibcs = false;
};

// The search ends at the C library, and so never meets an object that another thread could be unloading.
Definition find_behind(const LinkMap& own, const char* name) {
  for (const LinkMap* object = own.next; object != nullptr; object = object->next) {
    const SymbolTable table(*object);
    const Elf64_Sym* const symbol = table.find(name);
    if (symbol == nullptr) continue;
    void* address = reinterpret_cast<void*>(object->base + symbol->st_value);
    if (ELF64_ST_TYPE(symbol->st_info) == STT_GNU_IFUNC) address = reinterpret_cast<void* (*)()>(address)();
    return {address, table.is_glibc()};
  }
  return {};
}

}  // namespace

const char* loaded_path() {
  const LinkMap* const own = own_object();
  return own != nullptr ? own->name : nullptr;
}

// Only an unknown loader has to be asked.
void* NextSymbol::look_up() {
  Definition found;
  if (const LinkMap* const own = own_object())
    found = find_behind(*own, name_);
  else if (dlsym != nullptr)
    found.address = dlsym(reinterpret_cast<void*>(-1L), name_);  // RTLD_NEXT
  __atomic_store_n(&is_glibcs_, found.is_glibcs, __ATOMIC_RELAXED);
  __atomic_store_n(&address_, found.address, __ATOMIC_RELEASE);
  return found.address;
}

}  // namespace omig
