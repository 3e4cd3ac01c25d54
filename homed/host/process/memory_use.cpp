// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/memory_use.h"

#include <sys/mman.h>
#include <sys/syscall.h>

#include "homed/host/memory/advice.h"
#include "homed/host/process/guest.h"
#include "homed/host/process/home_room.h"
#include "lib/os/proc.h"

namespace omig::host {

// The faults so far are those of restoring it.
void MemoryMeter::start(const image::Extras& extras) {
  const std::lock_guard lock(mutex_);
  elsewhere_ = extras.elsewhere;
  unrecorded_ = extras.unrecorded;
  counted_ = faults_in(read_kernel_file(proc_file(guest_.pid, "stat")).value_or(""));
}

void MemoryMeter::on_exit(const rusage& used) {
  const std::lock_guard lock(mutex_);
  count({static_cast<u64>(used.ru_minflt), static_cast<u64>(used.ru_majflt), static_cast<u64>(used.ru_maxrss)});
  has_exited_ = true;
}

void MemoryMeter::count(const image::MemoryUse& here) {
  const image::MemoryUse more{here.minor_faults - std::min(here.minor_faults, counted_.minor_faults),
                              here.major_faults - std::min(here.major_faults, counted_.major_faults), here.peak_kib};
  for (image::MemoryUse* const sum : {&elsewhere_, &unrecorded_, &counted_}) sum->add(more);
}

void MemoryMeter::update() {
  if (has_exited_) return;
  image::MemoryUse here = faults_in(read_kernel_file(proc_file(guest_.pid, "stat")).value_or(""));
  here.peak_kib = leading_integer<u64>(status_field(read_status(guest_.lead()), "VmHWM"));
  count(here);
}

image::MemoryUse MemoryMeter::elsewhere() {
  const std::lock_guard lock(mutex_);
  update();
  return elsewhere_;
}

image::MemoryUse MemoryMeter::offset() {
  const std::lock_guard lock(mutex_);
  return {elsewhere_.minor_faults - counted_.minor_faults, elsewhere_.major_faults - counted_.major_faults,
          elsewhere_.peak_kib};
}

image::MemoryUse MemoryMeter::unrecorded() {
  const std::lock_guard lock(mutex_);
  update();
  return unrecorded_;
}

image::MemoryUse MemoryMeter::take_unrecorded() {
  const std::lock_guard lock(mutex_);
  update();
  return std::exchange(unrecorded_, {});
}

void add_memory(rusage* usage, const image::MemoryUse& use) {
  usage->ru_maxrss = std::max(usage->ru_maxrss, static_cast<long>(use.peak_kib));
  usage->ru_minflt += static_cast<long>(use.minor_faults);
  usage->ru_majflt += static_cast<long>(use.major_faults);
}

// No call sets that figure, but a page counts once for each place where it is mapped. So the deputy maps one small
// piece of memory many times over for a moment, in the unused end of the pins' range. That takes a tenth of the time
// if the kernel agrees to make huge pages of it.
void raise_peak_at_home(Guest& guest, Deputy& home, u64 coming_bytes) {
  constexpr u64 kWorthIt = 16U << 20;  // Programs under omig get smaller peaks from the ledger.
  constexpr u64 kViews = 128;
  constexpr u64 kPopulateRead = 22;  // MADV_POPULATE_READ, Linux 5.14
  const u64 peak_kib = guest.memory_use.unrecorded().peak_kib;
  if (peak_kib > (kPinsBytes - kHugePage) / 1024 || peak_kib * 1024 < coming_bytes + kWorthIt ||
      has_image_at_home(guest))
    return;
  u64 resident_kib = 0;
  if (guest.home_memory.pages != HomeMemory::Pages::none) {
    const std::string status = home.read_file("/proc/thread-self/status");
    if (leading_integer<u64>(status_field(status, "VmHWM")) * 1024 + kWorthIt > peak_kib * 1024) return;
    resident_kib = std::min(peak_kib - 1, leading_integer<u64>(status_field(status, "VmRSS")));
  }
  const u64 bytes = page_up((peak_kib - resident_kib) * 1024);
  const u64 start = (kPinsAddress + kPinsBytes - bytes) / kHugePage * kHugePage, end = start + bytes;
  const auto is_in_the_way = [&](const image::Pin& pin) { return pin.aside() && pin.address + pin.bytes > start; };
  if (std::ranges::any_of(guest.files.pins().list, is_in_the_way)) return;
  const u64 piece = std::min(bytes, (bytes / kViews / kHugePage + 1) * kHugePage);
  std::vector<PlainCall> calls{{SYS_mmap, {start, piece, PROT_READ, MAP_SHARED | MAP_ANONYMOUS | MAP_FIXED, ~u64{0}}}};
  // The kernel collapses nothing that is empty.
  for (u64 at = start; at < start + piece; at += kHugePage)
    calls.push_back({SYS_madvise, {at, kPageSize, kPopulateRead}});
  calls.push_back({SYS_madvise, {start, piece, kMadvCollapse}});
  for (u64 at = start + piece; at < end; at += piece)
    calls.push_back({SYS_mremap, {start, 0, std::min(piece, end - at), MREMAP_MAYMOVE | MREMAP_FIXED, at}});
  calls.push_back({SYS_madvise, {start, bytes, kPopulateRead}});
  calls.push_back({SYS_munmap, {start, bytes}});
  home.post_all(calls);
}

}  // namespace omig::host
