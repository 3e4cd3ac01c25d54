// SPDX-License-Identifier: Apache-2.0
// Lookups and reads of the kernel's settings (files/kernel_settings.h).
#include <sys/syscall.h>

#include "homed/host/syscall/buffers.h"
#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {
namespace {

// The kernel makes a text of less than a page at once, and a longer one piece by piece.
KernelSettings::Ptr ask_home(Request& request, const std::string& path) {
  KernelSettings& known = request.guest().cache.kernel_settings;
  const std::vector<std::string> paths = KernelSettings::with_successors(path);
  std::vector<KernelSetting> found(paths.size(), {.text = std::string(kPageSize, '\0')});
  std::vector<DeputyCall> calls;
  for (size_t i = 0; i < paths.size(); ++i) {
    const Argument name = Argument::text(paths[i]), status = Argument::out(writable_bytes_of(&found[i].status));
    const Argument text = Argument::out_up_to({reinterpret_cast<u8*>(found[i].text.data()), kPageSize});
    calls.push_back({SYS_statx, {AT_FDCWD, name, AT_SYMLINK_NOFOLLOW, STATX_BASIC_STATS | STATX_BTIME, status}});
    calls.push_back({wire::kReadFileCall, {name, text, kPageSize}});
  }
  Observation seen;
  observe(request, calls, &seen, [&](std::span<const long> results) {
    bool is_news = false;
    for (size_t i = 0; i < paths.size(); ++i) {
      const auto length = static_cast<u64>(results[2 * i + 1]);
      found[i].result = results[2 * i];
      const bool is_kernels = S_ISREG(found[i].status.stx_mode) && found[i].status.stx_blocks == 0;
      found[i].text.resize(length < kPageSize && is_kernels ? length : 0);
      const KernelSettings::Ptr before = known.find(paths[i]);
      is_news |= !before || before->text != found[i].text ||
                 !std::ranges::equal(bytes_of(before->status), bytes_of(found[i].status));
    }
    return !is_news;
  });
  KernelSettings::Ptr kept;
  for (size_t i = paths.size(); i-- > 0;) {
    found[i].seen = seen;
    known.keep(paths[i], kept = std::make_shared<const KernelSetting>(found[i]));
  }
  return kept;
}

}  // namespace

Walk look_up_setting(Request& request, const std::string& path) {
  GuestCache& cache = request.guest().cache;
  if (!request.guest().can_post() || !cache.names.membership() || cache.names.is_confined()) return {};
  cache.kernel_settings.note_use(path);
  KernelSettings::Ptr setting = cache.kernel_settings.find(path);
  if (!setting || !cache.news().holds(setting->seen)) {
    if (!request.may_block) return {Walk::Outcome::miss};
    setting = ask_home(request, path);
  }
  if (setting->result == -ENOENT) return {Walk::Outcome::error, ENOENT};
  if (setting->text.empty()) return {};
  return {
      .outcome = Walk::Outcome::found, .attributes = {.status = setting->status, .is_stable = 1}, .setting = setting};
}

// As in the kernel, all reads of one pass see the text from the time of the first.
Verdict read_setting(Request& request, DescriptorTable::Locked file, Transfer& transfer) {
  if (transfer.offset() || !file->has_offset(request.knowledge)) return Verdict::forward();
  const u64 at = *file->offset, uses = file->uses;
  const std::string path = file->path;
  KernelSettings::Ptr setting = file->setting;
  file.lock.unlock();
  if (at == 0) {
    const Walk walk = look_up_setting(request, path);
    if (walk.outcome == Walk::Outcome::miss) return Verdict::needs_worker();
    if (!walk.setting || walk.setting->status.stx_ino != setting->status.stx_ino) return Verdict::forward();
    setting = walk.setting;
  }
  const std::string_view part =
      std::string_view(setting->text).substr(std::min(at, setting->text.size()), transfer.bytes());
  if (!transfer.scatter(part)) return Verdict::forward();
  file.lock.lock();
  if (file->uses != uses || file->offset != at) return Verdict::forward();
  file->setting = setting;
  table_of(request).set_offset(file, at + part.size());
  return Verdict::answer(std::ssize(part));
}

}  // namespace omig::host::cached
