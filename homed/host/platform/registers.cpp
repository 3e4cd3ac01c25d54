// SPDX-License-Identifier: Apache-2.0
#include "homed/host/platform/registers.h"

#include <algorithm>
#include <cstring>
#include <span>
#include <vector>

#include "homed/host/ptrace/trace.h"
#include "lib/image/xsave.h"

namespace omig::host {
namespace {

constexpr u64 kLegacyComponents = 3;  // These are x87 and SSE.
// Programs that use MPX or protection keys stay at home, so these components hold only the kernel's defaults.
constexpr u64 kDispensableComponents = 1U << 3 | 1U << 4 | 1U << 9;

// The sizes are architectural (Intel SDM 1, 13.5). An unknown component has none, and cannot be carried.
u32 component_bytes(u32 component) {
  switch (component) {
    case 2: return 256;
    case 3:
    case 4:
    case 5:
    case 17: return 64;
    case 6: return 512;
    case 7: return 1024;
    case 9: return 8;
    case 18: return 8192;
    case 19: return 128;
    default: return 0;
  }
}

template <typename T>
T load_at(std::span<const u8> area, size_t offset) {
  T value{};
  std::memcpy(&value, &area[offset], sizeof value);
  return value;
}

template <typename T>
void store_at(std::span<u8> area, size_t offset, T value) {
  std::memcpy(&area[offset], &value, sizeof value);
}

// Returns the bytes of a component, or none if they are not in the area.
std::span<u8> component_in(std::span<u8> area, const XsaveLayout& layout, u32 component) {
  const auto found = layout.find(component);
  const u64 bytes = component_bytes(component);
  if (found == layout.end() || found->second < image::kXsaveLegacyBytes || found->second + bytes > area.size())
    return {};
  return area.subspan(found->second, bytes);
}

bool can_be_dropped(u32 component, std::span<const u8> bytes) {
  return (kDispensableComponents >> component & 1) != 0 ||
         (!bytes.empty() && std::ranges::all_of(bytes, [](u8 byte) { return byte == 0; }));
}

// struct _fpx_sw_bytes of asm/sigcontext.h.
constexpr u32 kMagic1At = 464, kExtendedSizeAt = 468, kFrameFeaturesAt = 472, kStateSizeAt = 480;
constexpr u32 kFrameMagic1 = 0x46505853, kFrameMagic2 = 0x46505845;

// Returns the frame's new size, or nothing if it cannot be cut.
std::optional<u32> cut_frame(std::span<u8> frame, const XsaveLayout& from, const XsaveLayout& to) {
  const u64 in_use = load_at<u64>(frame, image::kXsaveInUseAt);
  u64 kept = kLegacyComponents;
  u32 end = image::kXsaveLegacyBytes;
  for (u32 component = 2; component < 64; ++component) {
    if ((in_use >> component & 1) == 0) continue;
    const std::span<u8> bytes = component_in(frame, from, component);
    if (can_be_dropped(component, bytes)) continue;
    if (bytes.empty() || !to.contains(component) || to.at(component) != from.at(component)) return std::nullopt;
    kept |= u64{1} << component;
    end = std::max(end, from.at(component) + component_bytes(component));
  }
  store_at(frame, image::kXsaveInUseAt, in_use & kept);
  store_at(frame, kFrameFeaturesAt, kept);
  store_at(frame, kStateSizeAt, end);
  store_at<u32>(frame, kExtendedSizeAt, end + sizeof kFrameMagic2);
  return end;
}

}  // namespace

bool convert_xsave(image::Thread* thread, const XsaveLayout& from, const XsaveLayout& to) {
  std::vector<u8> before(std::begin(thread->xsave), std::begin(thread->xsave) + thread->xsave_bytes);
  const std::span<u8> after(thread->xsave);
  std::ranges::fill(after.subspan(image::kXsaveLegacyBytes), 0);
  const u64 in_use = load_at<u64>(before, image::kXsaveInUseAt);
  u64 kept = kLegacyComponents;
  bool is_whole = true;
  thread->xsave_bytes = image::kXsaveLegacyBytes;
  for (u32 component = 2; component < 64; ++component) {
    if ((in_use >> component & 1) == 0) continue;
    const std::span<u8> source = component_in(before, from, component);
    const std::span<u8> target = component_in(after, to, component);
    if (source.empty() || target.empty()) {
      is_whole = is_whole && can_be_dropped(component, source);
      continue;
    }
    std::ranges::copy(source, target.begin());
    kept |= u64{1} << component;
    thread->xsave_bytes = std::max(thread->xsave_bytes, to.at(component) + component_bytes(component));
  }
  store_at(after, image::kXsaveInUseAt, in_use & kept);
  store_at(after, image::kXsaveFeaturesAt, kept);
  return is_whole;
}

u32 key_rights_of(pid_t tid, const XsaveLayout& here) {
  constexpr u32 kPkru = 9, kDefaultRights = 0x55555554;
  if (!here.contains(kPkru)) return kDefaultRights;
  image::Thread thread;
  const bool is_in_use =
      capture_thread(tid, &thread) && (load_at<u64>(thread.xsave, image::kXsaveInUseAt) >> kPkru & 1) != 0;
  return is_in_use ? load_at<u32>(thread.xsave, here.at(kPkru)) : 0;
}

// XSAVE writes every component that is asked for. XSAVEC packs them, and leaves out the bytes of those not in use.
bool loader_has_room(LoaderSaves how, const XsaveLayout& home, const XsaveLayout& here) {
  constexpr std::array<u32, 6> kSaved{2, 3, 5, 6, 7, 19};  // glibc's STATE_SAVE_MASK
  if (how == LoaderSaves::fxsave) return true;
  u64 room = image::kXsaveLegacyBytes;
  u64 written = room;
  if (how == LoaderSaves::xsave) {
    for (const auto& [component, offset] : home) room = std::max(room, u64{offset} + component_bytes(component));
    for (const u32 component : kSaved)
      if (here.contains(component)) written = std::max(written, u64{here.at(component)} + component_bytes(component));
    return written <= room;
  }
  u64 packed = room;
  for (const u32 component : kSaved) {
    if (here.contains(component)) packed += component_bytes(component);
    if (!home.contains(component)) continue;
    room += component_bytes(component);
    written = packed;
  }
  return written <= room;
}

bool make_signal_frames_portable(pid_t pid, u64 rsp, const XsaveLayout& from, const XsaveLayout& to) {
  constexpr u64 kSearchedBytes = 256 << 10;
  constexpr u64 kAlignment = 64;
  const u64 base = page_down(rsp);
  std::vector<u8> stack(kSearchedBytes);
  u64 have = 0;
  while (have < stack.size() && read_memory(pid, base + have, &stack[have], kPageSize)) have += kPageSize;
  bool are_portable = true;
  for (u64 at = (rsp - base) / kAlignment * kAlignment; at + image::kXsaveLegacyBytes < have; at += kAlignment) {
    const std::span<u8> rest = std::span(stack).subspan(at, have - at);
    const u64 size = load_at<u32>(rest, kStateSizeAt);
    if (load_at<u32>(rest, kMagic1At) != kFrameMagic1 || size < image::kXsaveLegacyBytes ||
        size + sizeof kFrameMagic2 > rest.size() || load_at<u32>(rest, size) != kFrameMagic2)
      continue;
    // A handler that has returned leaves its frame in memory that may be in use again without having been written. Only
    // a frame whose context still points to it counts (uc_mcontext.fpregs, some 200 bytes below).
    constexpr u64 kContextBytes = 320;
    bool is_referenced = false;
    for (u64 below = 8; below <= kContextBytes && below <= at; below += 8)
      is_referenced = is_referenced || load_at<u64>(stack, at - below) == base + at;
    if (!is_referenced) continue;
    const std::optional<u32> end = cut_frame(rest.first(size), from, to);
    if (end) store_at(rest, *end, kFrameMagic2);
    if (!end || !write_memory(pid, base + at, rest.data(), *end + sizeof kFrameMagic2)) are_portable = false;
  }
  return are_portable;
}

}  // namespace omig::host
