// SPDX-License-Identifier: Apache-2.0
#include "homed/host/platform/messages.h"

#include <fmt/format.h>

#include <algorithm>

#include "homed/host/memory/source.h"
#include "homed/host/platform/kernel_abilities.h"
#include "homed/host/ptrace/proc.h"
#include "lib/base/clocks.h"
#include "lib/base/fields.h"
#include "lib/image/xsave.h"
#include "lib/os/proc.h"

namespace omig::host {
namespace {

using Json = nlohmann::json;

// Empty if there is none.
const Json& list_field(const Json& json, const char* key) {
  static const Json none = Json::array();
  const auto it = json.find(key);
  return it != json.end() && it->is_array() ? *it : none;
}

bool is_u32(const Json& json) { return json.is_number_unsigned() && std::in_range<u32>(json.get<u64>()); }

std::optional<Platform> platform_from_json(const Json& json) {
  Platform platform{{}, {}, text_field(json, "vdso"), text_field(json, "vdso_id")};
  for (const Json& flag : list_field(json, "cpu_flags")) {
    if (!flag.is_string()) return std::nullopt;
    platform.cpu_flags.push_back(flag);
  }
  for (const Json& pair : list_field(json, "xsave")) {
    if (!pair.is_array() || pair.size() != 2 || !is_u32(pair[0]) || !is_u32(pair[1])) return std::nullopt;
    platform.xsave.emplace(pair[0].get<u32>(), pair[1].get<u32>());
  }
  if (const auto machine = json.find("machine"); machine != json.end()) {
    const std::optional<CpuFeatures> features = cpu_features_from(text_field(*machine, "features"));
    if (!features) return std::nullopt;
    platform.machine = Machine{*features, field<u64>(*machine, "xcr0", 0), field<u32>(*machine, "cpus", 0),
                               field<u32>(*machine, "kernel", 0)};
  }
  return platform;
}

// The bound lets no sum with an uptime overflow.
std::optional<ClockShift> clocks_from_json(const Json& json) {
  constexpr i64 kBound = i64{3} << 60;
  const auto clocks = json.find("clocks");
  if (clocks == json.end()) return std::nullopt;
  const auto ns = [&](const char* key) { return std::clamp(field<i64>(*clocks, key, 0), -kBound, kBound); };
  return ClockShift{ns("realtime"), ns("tai"), ns("raw")};
}

// As far as a time namespace goes (KTIME_SEC_MAX / 2, proc_timens_set_offset).
bool is_uptime(i64 ns) { return ns >= 0 && ns < i64{1} << 62; }

bool is_among(const std::string& flag, const auto& flags) { return std::ranges::find(flags, flag) != flags.end(); }

bool widens_registers(const std::string& flag) {
  return flag == "avx" || flag == "avx2" || flag.starts_with("avx512") || flag == "pku" || flag == "mpx";
}

}  // namespace

const Platform& Platform::here() {
  static const Platform platform = [] {
    const auto layout = image::xsave_layout();
    // Two thirds of the flags say nothing about what a program can execute, and would travel with every move.
    std::vector<std::string> flags = omig::cpu_flags();
    std::erase_if(flags, [](const std::string& flag) { return !is_instruction_set(flag); });
    const Machine machine{own_cpu_features(), enabled_xsave_components(), possible_cpus(), own_kernel_abilities()};
    return Platform{std::move(flags), {layout.begin(), layout.end()}, host::vdso_sha256(), host::vdso_id(), machine};
  }();
  return platform;
}

std::optional<std::string> why_unfit(const Platform& theirs, const Platform& ours, const std::string& node,
                                     bool mixed_cpus) {
  if (theirs == ours) return std::nullopt;
  for (const std::string& flag : theirs.cpu_flags)
    if (is_instruction_set(flag) && !is_among(flag, ours.cpu_flags))
      return fmt::format("missing CPU feature {} on {}", flag, node);
  // What asks the processor while it is here would use them at home as well, and the C library saves no more of the
  // registers than there were when the program began.
  constexpr std::array<std::string_view, 10> kOfNoAccount = {
      "erms", "fsgsbase", "lahf_lm", "xsaveopt", "xsavec", "clflushopt", "clwb", "3dnowprefetch", "rdpid", "sse4a"};
  for (const std::string& flag : ours.cpu_flags) {
    const bool counts = is_instruction_set(flag) && !is_among(flag, kOfNoAccount);
    if (counts && !is_among(flag, theirs.cpu_flags) && (!mixed_cpus || widens_registers(flag)))
      return fmt::format("{} has a CPU feature that the program's node lacks: {} (omctl set mixed_cpus there)", node,
                         flag);
  }
  for (const auto& [component, offset] : theirs.xsave)
    if (const auto same = ours.xsave.find(component); same != ours.xsave.end() && same->second != offset)
      return fmt::format("the processor of {} lays out its registers differently", node);
  // The kernel fits its vdso to the processor; older nodes send no more than its bytes' hash.
  if (theirs.vdso_id.empty() ? theirs.vdso_sha256 != ours.vdso_sha256 : theirs.vdso_id != ours.vdso_id)
    return fmt::format("{} runs a different kernel (vdso)", node);
  return std::nullopt;
}

Uptime Uptime::now() { return {clock_ns(CLOCK_MONOTONIC), clock_ns(CLOCK_BOOTTIME)}; }

Json MoveRequest::to_json(Uptime now) const {
  Json json{{"op", "move"},
            {"pid", pid},
            {"home", home},
            {"uid", uid},
            {"version", version},
            {"moves", moves},
            {"job", job},
            {"cpu_flags", platform.cpu_flags},
            {"xsave", platform.xsave},
            {"vdso", platform.vdso_sha256},
            {"vdso_id", platform.vdso_id},
            {"boot_id", boot_id},
            {"monotonic_ns", now.monotonic_ns + ahead.monotonic_ns},
            {"boottime_ns", now.boottime_ns + ahead.boottime_ns},
            {"exports_token", exports_token},
            {"keeps", keeps},
            {"rss_bytes", rss_bytes},
            {"may_cache", may_cache},
            {"expects_sharing", expects_sharing},
            {"home_keeps", home_keeps}};
  if (const std::optional<Machine>& machine = platform.machine)
    json["machine"] = {{"features", to_text(machine->features)},
                       {"xcr0", machine->xsave_components},
                       {"cpus", machine->possible_cpus},
                       {"kernel", machine->kernel_abilities}};
  if (groups_digest != 0) json["groups"] = groups_digest;
  if (!quota_free_devices.empty()) json["quota_free"] = quota_free_devices;
  if (!borrowed.empty()) json["borrowed"] = borrowed;
  if (clocks) json["clocks"] = {{"realtime", clocks->realtime_ns}, {"tai", clocks->tai_ns}, {"raw", clocks->raw_ns}};
  return json;
}

std::vector<u64> quota_free_devices_in(const Json& json) {
  constexpr size_t kMost = 1'000;  // The setting cannot name more.
  std::vector<u64> devices;
  for (const Json& each : json.value("quota_free", Json()))
    if (each.is_number_unsigned() && devices.size() < kMost) devices.push_back(each.get<u64>());
  return devices;
}

std::optional<MoveRequest> MoveRequest::from_json(const Json& json, Uptime now) {
  const i32 pid = field<i32>(json, "pid", 0);
  const i64 uid = field<i64>(json, "uid", -1);
  const Uptime its{field<i64>(json, "monotonic_ns", -1), field<i64>(json, "boottime_ns", -1)};
  auto platform = platform_from_json(json);
  std::vector<lending::Extent> borrowed = lending::extents_field(json, "borrowed");
  if (borrowed.empty() && json.contains("borrowed")) return std::nullopt;
  if (pid <= 0 || !std::in_range<u32>(uid) || !is_uptime(its.monotonic_ns) || !is_uptime(its.boottime_ns) || !platform)
    return std::nullopt;
  return MoveRequest{.pid = pid,
                     .home = text_field(json, "home"),
                     .uid = static_cast<u32>(uid),
                     .version = field<u32>(json, "version", 0),
                     .moves = field<u32>(json, "moves", 0),
                     .job = text_field(json, "job"),
                     .platform = std::move(*platform),
                     .boot_id = text_field(json, "boot_id"),
                     .ahead = {its.monotonic_ns - now.monotonic_ns, its.boottime_ns - now.boottime_ns},
                     .exports_token = field(json, "exports_token", false),
                     .keeps = field(json, "keeps", false),
                     .rss_bytes = field<u64>(json, "rss_bytes", 0),
                     .may_cache = field(json, "may_cache", false),
                     .groups_digest = field<u32>(json, "groups", 0),
                     .quota_free_devices = quota_free_devices_in(json),
                     .expects_sharing = field(json, "expects_sharing", false),
                     .home_keeps = field(json, "home_keeps", false),
                     .clocks = clocks_from_json(json),
                     .borrowed = std::move(borrowed)};
}

Json Welcome::to_json() const {
  Json json = {{"ok", true},
               {"address", door.address_text()},
               {"port", door.port},
               {"files", std::vector<u32>(files_there.begin(), files_there.end())},
               {"file_runs", file_runs}};
  if (token) json["token"] = hex_encode(token->data(), token->size());
  if (keeps) json["keeps"] = true;
  if (extras) json["extras"] = true;
  if (remote_memory) json["remote_memory"] = true;
  if (recovers) json["recovers"] = true;
  if (memory_file) json["memory_file"] = true;
  if (borrows) json["borrows"] = true;
  if (relatives) json["relatives"] = true;
  if (stream) json["stream"] = static_cast<u32>(*stream);
  return json;
}

std::optional<Welcome> Welcome::from_json(const Json& json, size_t files) {
  const auto host = Endpoint::parse(text_field(json, "address"), 1);
  const u16 port = field<u16>(json, "port", 0);
  if (!host || port == 0) return std::nullopt;
  Welcome welcome{{host->address, port, host->ipv6}, {}, field(json, "file_runs", false)};
  for (const Json& there : list_field(json, "files")) welcome.files_there.push_back(there == 1);
  welcome.files_there.resize(files);
  welcome.keeps = field(json, "keeps", false);
  welcome.extras = field(json, "extras", false);
  welcome.remote_memory = field(json, "remote_memory", false);
  welcome.recovers = field(json, "recovers", false);
  welcome.memory_file = field(json, "memory_file", false);
  welcome.borrows = field(json, "borrows", false);
  welcome.relatives = field(json, "relatives", false);
  if (const wire::Cipher cipher{field<u32>(json, "stream", 0)};
      cipher == wire::Cipher::aes128_gcm || cipher == wire::Cipher::chacha20_poly1305)
    welcome.stream = cipher;
  if (json.contains("token") &&
      !hex_decode(text_field(json, "token"), welcome.token.emplace().data(), wire::kTokenBytes))
    return std::nullopt;
  return welcome;
}

// None twice, or a target could have one file sent to it for hours.
std::optional<std::vector<size_t>> wanted_from_json(const Json& list, size_t files) {
  if (!list.is_array()) return std::nullopt;
  std::vector<size_t> wanted;
  for (const Json& number : list) {
    const size_t i = number.is_number_unsigned() ? number.get<size_t>() : files;
    if (i >= files || (!wanted.empty() && i <= wanted.back())) return std::nullopt;
    wanted.push_back(i);
  }
  return wanted;
}

Order Order::from_json(const Json& json) {
  Order order;
  order.op = text_field(json, "op");
  order.pid = field<i32>(json, "pid", 0);
  order.closed = field(json, "closed", false);
  const auto to = Endpoint::parse(text_field(json, "to"));
  const auto ticket = json.contains("ticket") ? Ticket::from_json(json["ticket"]) : std::nullopt;
  if (to && ticket) order.target = {*to, text_field(json, "node"), *ticket};
  if (json.contains("may_grow")) order.may_grow_bytes = field<u64>(json, "may_grow", 0);
  if (json.contains("continues")) order.continues = field<u64>(json, "continues", 0);
  order.job = text_field(json, "job");
  order.tid = field<i32>(json, "tid", 0);
  order.mask = field<u64>(json, "mask", 0);
  for (const Json& thread : list_field(json, "threads"))
    order.threads[field<i32>(thread, "tid", 0)] = {field(thread, "nice", 0), field(thread, "policy", 0)};
  for (const Json& limit : list_field(json, "limits"))
    order.limits.push_back({field<u32>(limit, "resource", RLIM_NLIMITS), field<u64>(limit, "soft", RLIM_INFINITY),
                            field<u64>(limit, "hard", RLIM_INFINITY)});
  return order;
}

}  // namespace omig::host
