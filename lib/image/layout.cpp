// SPDX-License-Identifier: Apache-2.0
#include "lib/image/layout.h"

#include <sys/mman.h>

#include <algorithm>
#include <map>
#include <set>
#include <utility>

namespace omig::image {
namespace {

bool special(const Vma& v) { return v.kind != VmaKind::anonymous && v.kind != VmaKind::file; }

// Whether home's bytes at `h` stand for the same thing as the guest's at `g` (both cover the same range).
bool same_backing(const Vma& h, const Vma& g) {
  if (h.kind != g.kind || (h.flags & kFileAtHome) != 0) return false;
  const bool same_type = ((h.flags | g.flags) & kSegment) != 0 || pin_type_of(h) == pin_type_of(g);
  return h.kind == VmaKind::anonymous || (h.file == g.file && h.offset == g.offset && same_type);
}

// `v` is a piece of a mapping of the guest's that starts at `whole_start`.
void append(std::vector<Vma>* to, const Vma& v, u64 whole_start) {
  if (!to->empty() && v.start != whole_start) {
    Vma& last = to->back();
    const bool continues = v.kind == VmaKind::anonymous || v.offset == last.offset + last.bytes();
    if (last.end == v.start && last.kind == v.kind && last.file == v.file && last.prot == v.prot &&
        last.flags == v.flags && continues) {
      last.end = v.end;
      return;
    }
  }
  to->push_back(v);
}

// Returns the edits that make `g` of what home has aside of its file; none: it has not all, or has given them away.
// Nothing says for which mapping a pin was made. The smallest that will do is most likely its own, and if another
// mapping has taken a part of that, it has left its own pin instead.
std::vector<Edit> take_pins(std::vector<Pin>* pins, const Vma& g) {
  std::vector<Edit> edits;
  for (u64 done = 0; g.kind == VmaKind::file && done < g.bytes(); done += edits.back().bytes) {
    const u64 offset = g.offset + done;
    const auto covered = [&](const Pin& p) {
      const bool has = p.file == g.file && offset - p.offset < p.bytes &&
                       (p.type == Pin::Type::unknown || p.type == pin_type_of(g));
      return has ? std::min(p.offset + p.bytes - offset, g.bytes() - done) : 0;
    };
    const auto best = std::ranges::max_element(*pins, {}, [&](const Pin& p) { return std::pair(covered(p), ~p.bytes); });
    if (best == pins->end() || covered(*best) == 0) return {};
    edits.push_back(
        {EditKind::map_pin, g.start + done, covered(*best), g.prot, g.flags, best->address + (offset - best->offset)});
  }
  for (const Edit& edit : edits) *pins = moved_pin(*pins, edit.from, edit.bytes, 0);
  return edits;
}

// Where home views what `g` views of a segment; 0: nowhere.
u64 view_of(const std::vector<Vma>& home, const Vma& g) {
  for (const Vma& h : home) {
    const bool has = h.kind == VmaKind::file && h.file == g.file && (h.flags & kSegment) != 0 && h.offset <= g.offset &&
                     g.offset < h.offset + h.bytes();
    if (has) return h.start + (g.offset - h.offset);
  }
  return 0;
}

constexpr u32 kExtensibleAnyhow = kExtensible | kExtensibleUnreserved;

// Of the guest's anonymous mapping `g`: what home keeps of its own, and with which of the kExtensible flags the rest is
// mapped, and all of it is known from then on.
struct Kept {
  u64 start = 0, end = 0;
  u32 flags = 0;
};

Kept kept_at_home(const std::vector<Vma>& home, const Vma& g, u64 unreserved_bytes) {
  Kept kept{g.start, g.start, g.bytes() < unreserved_bytes ? kExtensible : kExtensibleUnreserved};
  if ((g.flags & kGrowsDown) != 0) return {g.start, g.end, 0};  // a stack: home's own has the arguments
  auto h = std::upper_bound(home.begin(), home.end(), g.start, [](u64 at, const Vma& v) { return at < v.end; });
  std::pair<bool, u64> best;  // A reserve may be larger than the heap beside it, but that has the pages.
  for (; h != home.end() && h->start < g.end; ++h) {
    if (h->kind != VmaKind::anonymous || (h->flags & kFileAtHome) != 0) continue;
    const u64 start = std::max(h->start, g.start), end = std::min(h->end, g.end), flags = h->flags & kExtensibleAnyhow;
    const bool all = start == g.start && end == g.end;
    const std::pair worth((h->prot & PROT_WRITE) != 0, end - start);
    if (!all && (flags == 0 || worth <= best)) continue;
    kept = {start, end, static_cast<u32>(flags)};
    best = worth;
  }
  return kept;
}

// Returns the guest's mapping with this index, extended over the following parts into which it has split what is one
// mapping at home. Other neighbours, such as a thread's stack and its guard, need not share their fate.
Vma with_later_parts(const std::vector<Vma>& home, const std::vector<Vma>& guest, std::size_t index) {
  const auto is_within_one_at_home = [&](u64 boundary) {
    const auto h = std::ranges::upper_bound(home, boundary, {}, &Vma::end);
    return h != home.end() && h->start < boundary && h->kind == VmaKind::anonymous;
  };
  Vma whole = guest[index];
  while (++index < guest.size() && are_mapped_together(guest[index - 1], guest[index]) &&
         is_within_one_at_home(whole.end))
    whole.end = guest[index].end;
  return whole;
}

}  // namespace

bool may_be_parts_of_one(const Vma& lower, const Vma& upper) {
  const auto is_memory = [](const Vma& v) {
    return v.kind == VmaKind::anonymous && (v.flags & ~kOfPlainMemory) == 0 && (v.prot & PROT_EXEC) == 0;
  };
  return lower.end == upper.start && lower.prot != upper.prot && is_memory(lower) && is_memory(upper);
}

bool are_mapped_together(const Vma& lower, const Vma& upper) {
  constexpr u64 kLeastReserveBytes = 16 << 20;
  const auto is_reserve = [](const Vma& v) { return (v.prot & PROT_WRITE) == 0 && v.bytes() > kLeastReserveBytes; };
  return may_be_parts_of_one(lower, upper) && !is_reserve(lower) && !is_reserve(upper);
}

Vma slice(const Vma& vma, u64 start, u64 end) {
  Vma s = vma;
  s.start = start;
  s.end = end;
  s.offset = vma.kind == VmaKind::file ? vma.offset + (start - vma.start) : 0;
  return s;
}

std::vector<Pin> moved_pin(std::span<const Pin> pins, u64 from, u64 bytes, u64 to) {
  std::vector<Pin> result;
  for (const Pin& p : pins) {
    if (from < p.address || from + bytes > p.address + p.bytes) {
      result.push_back(p);
      continue;
    }
    const u64 before = from - p.address, after = p.bytes - before - bytes;
    if (before > 0) result.push_back({p.address, before, p.offset, p.file, p.type});
    if (to != 0) result.push_back({to, bytes, p.offset + before, p.file, p.type});
    if (after > 0) result.push_back({from + bytes, after, p.offset + before + bytes, p.file, p.type});
  }
  return result;
}

void forget_backing(std::vector<Vma>* home, u64 start, u64 end) {
  std::vector<Vma> result;
  for (const Vma& v : *home) {
    const u64 from = std::clamp(start, v.start, v.end), to = std::clamp(end, v.start, v.end);
    if (v.start < from) result.push_back(slice(v, v.start, from));
    if (from < to) result.push_back({.start = from, .end = to, .flags = kFileAtHome});
    if (to < v.end) result.push_back(slice(v, to, v.end));
  }
  *home = std::move(result);
}

std::vector<Vma> moved_by_guest(const std::vector<Vma>& home, const std::vector<Vma>& guest,
                                std::span<const Pin> pins) {
  const auto file_slices = [](const std::vector<Vma>& vmas, const Edit& e) {
    std::vector<Vma> slices;
    const u64 end = e.start + e.bytes;
    for (auto v = std::ranges::upper_bound(vmas, e.start, {}, &Vma::end); v != vmas.end() && v->start < end; ++v)
      if (v->kind == VmaKind::file && (v->flags & kSegment) == 0)
        slices.push_back(slice(*v, std::max(v->start, e.start), std::min(v->end, end)));
    return slices;
  };
  std::set<i32> lacking;
  std::vector<Vma> removed;
  for (const Edit& e : plan_layout(home, guest, pins).edits) {
    if (e.kind == EditKind::map_anonymous)
      for (const Vma& v : file_slices(guest, e)) lacking.insert(v.file);
    if (e.kind != EditKind::advise && e.kind != EditKind::protect)
      std::ranges::copy(file_slices(home, e), std::back_inserter(removed));
  }
  std::erase_if(removed, [&](const Vma& v) { return !lacking.contains(v.file); });
  return removed;
}

std::vector<Extension> extended_by_guest(const std::vector<Vma>& home, const std::vector<Vma>& guest,
                                         std::span<const Pin> pins) {
  const auto at = [](const std::vector<Vma>& vmas, u64 address) {
    const auto found = std::ranges::upper_bound(vmas, address, {}, &Vma::end);
    return found != vmas.end() && found->start <= address ? &*found : nullptr;
  };
  std::vector<Extension> extensions;
  std::vector<Pin> unused(pins.begin(), pins.end());
  for (const Edit& e : plan_layout(home, guest, pins).edits) {
    const Vma* const g = e.kind == EditKind::map_anonymous ? at(guest, e.start) : nullptr;
    if (g == nullptr || g->kind != VmaKind::file || (g->flags & kSegment) != 0 || e.start + e.bytes != g->end) continue;
    const auto begins_it = [&](const Pin& p) {
      return p.aside() && p.file == g->file && p.type == pin_type_of(*g) && g->offset - p.offset < p.bytes &&
             p.offset + p.bytes < g->offset + g->bytes();
    };
    if (const Vma* const h = at(home, g->start); h != nullptr && same_backing(slice(*h, g->start, h->end), *g)) {
      extensions.push_back({*g, g->start, std::min(h->end, g->end) - g->start});
    } else if (const auto p = std::ranges::find_if(unused, begins_it); p != unused.end()) {
      extensions.push_back({*g, p->address + (g->offset - p->offset), p->offset + p->bytes - g->offset});
      unused.erase(p);
    }
  }
  return extensions;
}

std::vector<Extension> reaching_further(const std::vector<Vma>& home, const std::vector<Vma>& guest,
                                        std::span<const Pin> pins) {
  using Key = std::pair<i32, Pin::Type>;
  const auto is_of_file = [](const Vma& v) { return v.kind == VmaKind::file && (v.flags & kSegment) == 0; };
  std::map<Key, Pin> last;  // This is the last page of each file that home has.
  const auto note = [&](const Pin& p) {
    const Pin page{p.address + p.bytes - kPageSize, kPageSize, p.offset + p.bytes - kPageSize, p.file, p.type};
    if (Pin& known = last.try_emplace({p.file, p.type}, page).first->second; known.offset < page.offset) known = page;
  };
  for (const Vma& h : home)
    if (is_of_file(h) && (h.flags & kFileAtHome) == 0) note({h.start, h.bytes(), h.offset, h.file, pin_type_of(h)});
  for (const Pin& p : pins)
    if (p.aside()) note(p);
  std::map<Key, Extension> longest;
  for (const Vma& g : guest) {
    const auto found = is_of_file(g) ? last.find({g.file, pin_type_of(g)}) : last.end();
    if (found == last.end() || g.offset + g.bytes() <= found->second.offset + kPageSize) continue;
    const Pin& page = found->second;
    Vma grown = g;
    grown.start = page.address;
    grown.end = page.address + g.offset + g.bytes() - page.offset;
    grown.offset = page.offset;
    if (Extension& known = longest[found->first]; known.mapping.bytes() < grown.bytes())
      known = {grown, page.address, kPageSize};
  }
  std::vector<Extension> extensions;
  for (const auto& [key, extension] : longest) extensions.push_back(extension);
  return extensions;
}

LayoutPlan plan_layout(const std::vector<Vma>& home, const std::vector<Vma>& guest, std::span<const Pin> pins,
                       u64 unreserved_bytes) {
  std::vector<Pin> unused(pins.begin(), pins.end());
  // Walk over all boundaries of both lists; between two neighbouring ones each side has one mapping or none.
  std::vector<u64> cuts;
  for (const auto* list : {&home, &guest}) {
    for (const Vma& v : *list) {
      if (special(v)) continue;
      cuts.push_back(v.start);
      cuts.push_back(v.end);
    }
  }
  std::sort(cuts.begin(), cuts.end());
  cuts.erase(std::unique(cuts.begin(), cuts.end()), cuts.end());

  LayoutPlan plan;
  std::vector<Edit> views;  // first: what they are views of may be unmapped by the others
  const auto advise = [&plan](u32 has, const Vma& g) {
    if (((has ^ g.flags) & kAdvice) != 0)
      plan.edits.push_back({EditKind::advise, g.start, g.bytes(), g.prot, g.flags, has & kAdvice});
  };
  std::size_t hi = 0, gi = 0;
  Kept kept;
  Vma kept_of;  // the guest's memory that `kept` is of
  for (std::size_t i = 0; i + 1 < cuts.size(); ++i) {
    const u64 start = cuts[i], end = cuts[i + 1];
    while (hi < home.size() && (home[hi].end <= start || special(home[hi]))) ++hi;
    while (gi < guest.size() && (guest[gi].end <= start || special(guest[gi]))) ++gi;
    const bool at_home = hi < home.size() && home[hi].start <= start;
    const bool at_guest = gi < guest.size() && guest[gi].start <= start;
    if (!at_guest) {
      if (at_home) plan.edits.push_back({EditKind::unmap, start, end - start, 0, 0});
      continue;
    }
    const u64 whole_start = guest[gi].start;
    Vma g = slice(guest[gi], start, end);
    if (g.kind == VmaKind::anonymous) {
      if (start >= kept_of.end) {
        kept_of = with_later_parts(home, guest, gi);
        kept = kept_at_home(home, kept_of, unreserved_bytes);
      }
      g.flags |= kept.flags;
    }
    const bool may_stay = g.kind != VmaKind::anonymous || (kept.start <= start && end <= kept.end);
    if (at_home && may_stay && same_backing(slice(home[hi], start, end), g)) {
      advise(home[hi].flags, g);
      if (home[hi].prot != g.prot) plan.edits.push_back({EditKind::protect, start, end - start, g.prot, g.flags});
      append(&plan.result, g, whole_start);
      continue;
    }
    if (const std::vector<Edit> pinned = take_pins(&unused, g); !pinned.empty()) {
      plan.edits.insert(plan.edits.end(), pinned.begin(), pinned.end());
      advise(0, g);
      append(&plan.result, g, whole_start);
      continue;
    }
    if (const u64 from = (g.flags & kSegment) != 0 ? view_of(home, g) : 0; from != 0) {
      views.push_back({EditKind::view_segment, start, end - start, g.prot, g.flags, from});
      append(&plan.result, g, whole_start);
      continue;
    }
    g.kind = VmaKind::anonymous;
    g.file = -1;
    g.offset = 0;
    g.flags &= kGrowsDown | kAdvice | kExtensibleAnyhow;
    if (Edit* const last = plan.edits.empty() ? nullptr : &plan.edits.back();
        last != nullptr && last->kind == EditKind::map_anonymous && last->start + last->bytes == start &&
        start != whole_start) {
      last->bytes += end - start;
    } else {
      plan.edits.push_back({EditKind::map_anonymous, start, end - start, g.prot, g.flags});
    }
    advise(0, g);
    append(&plan.result, g, whole_start);
  }
  // New memory comes last: what is unmapped makes room for it, where the program's or home's memory is limited.
  std::stable_partition(plan.edits.begin(), plan.edits.end(),
                        [](const Edit& e) { return e.kind != EditKind::map_anonymous && e.kind != EditKind::advise; });
  plan.edits.insert(plan.edits.begin(), views.begin(), views.end());
  return plan;
}

}  // namespace omig::image
