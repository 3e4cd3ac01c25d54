// SPDX-License-Identifier: Apache-2.0
// What a visit does so that its guests do not notice that this node's kernel, processor or clocks are unlike those of
// their home (docs/internals/machines.md). Between like machines it does nothing.
//
// The tracer sets it up while the first guest arrives. From then on it does not change, and any thread may read it.
#pragma once

#include "homed/host/platform/cpuid_table.h"
#include "homed/host/platform/kernel_abilities.h"
#include "homed/host/platform/messages.h"
#include "homed/host/platform/vdso_proxy.h"
#include "lib/image/image.h"
#include "preload/engine/head.h"

namespace omig::host {

class Questions;

// Fails if a program of that home, started under that baseline or none, cannot run on `node`. Both platforms must have
// a Machine. `may_show_more`: the node hides the features that home lacks, or its administrator has accepted them.
Expected<> check_processor(const Platform& home, const Platform& here, const std::string& baseline, bool may_show_more,
                           const std::string& node);

class Adaptation {
 public:
  Adaptation() : home_(Platform::here()) {}
  explicit Adaptation(const MoveRequest& request) : home_(request.platform), ahead_(request.ahead) {}

  // These are the steps of an arrival, in their order.
  void allow_mixed_cpus(bool allowed) { mixed_cpus_ = allowed; }
  Expected<> negotiate(Conversation& source, const MoveRequest& request, const std::string& node);
  // Returns how far the guest's clocks are ahead of this node's.
  const Uptime& ahead() const { return ahead_; }
  bool needs_proxy() const { return home_vdso_ != nullptr; }
  // The guest has its memory and one thread. This kernel's vdso and its data pages wait at the addresses in `aside`.
  // The image's registers get this processor's layout.
  Expected<> install(pid_t guest, const EngineHead& engine, const std::map<image::VmaKind, u64>& aside,
                     image::Image* image);
  // Waits until the guest's clocks have passed what they showed when it was frozen.
  Expected<> await_clocks(const image::Header& header) const;

  // These give a guest that leaves the form that it would have at home.
  const Platform& home() const { return home_; }
  ClockShift clocks() const { return shift_.value_or(ClockShift::here(ahead_.monotonic_ns)); }
  void describe_as_at_home(pid_t guest, image::Image* image) const;
  bool converts_registers() const;
  // Returns the text of /proc/PID/maps or smaps with the names of home's vdso and its data pages.
  std::string with_vdso_names(std::string text) const;

  const std::optional<VdsoProxy>& proxy() const { return proxy_; }
  bool is_home_vdso_data(u64 address) const;
  const std::optional<ClockShift>& shift() const { return shift_; }
  bool lacks_instructions() const { return lacks_instructions_; }
  // Returns nothing unless CPUID traps.
  std::optional<CpuidResult> cpuid_at_home(u32 leaf, u32 subleaf) const;
  std::optional<UnlikeCall> unlike(u64 nr, const std::array<u64, 6>& args) const {
    return unlike_call(home_abilities(), own_kernel_abilities(), nr, args);
  }

 private:
  u32 home_abilities() const { return home_.machine ? home_.machine->kernel_abilities : own_kernel_abilities(); }
  Expected<> negotiate_processor(Questions& questions, const std::string& node);
  Expected<> negotiate_clocks(Questions& questions, const ClockShift& home_clocks);
  Expected<> convert_registers(pid_t guest, image::Image* image) const;
  Expected<> confine_to_home_cpus(pid_t guest) const;
  Expected<> install_proxy(pid_t guest, const EngineHead& engine, const std::map<image::VmaKind, u64>& aside,
                           const image::Image& image);
  Expected<> install_traps(pid_t guest, const EngineHead& engine) const;

  Platform home_;
  Uptime ahead_;
  bool mixed_cpus_ = false;
  bool lacks_instructions_ = false;
  std::shared_ptr<const CpuidTable> home_cpuid_;
  std::shared_ptr<const std::vector<u8>> home_vdso_;
  std::optional<ClockShift> shift_;
  std::optional<VdsoProxy> proxy_;
  std::vector<image::Vma> home_vdso_mappings_;  // The proxy stands in for these.
};

}  // namespace omig::host
