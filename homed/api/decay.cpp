// SPDX-License-Identifier: Apache-2.0
#include "homed/api/decay.h"

#include "homed/api/job.h"
#include "homed/node/settings.h"

namespace omig {

namespace {

awaitable<Json> set_of_process(Daemon& d, Json request, Asker asker) {
  const i32 pid = field<i32>(request, "pid", 0);
  const std::string kind = text_field(request, "kind");
  std::optional<Process> examined = kind.empty() ? d.processes.examine(pid, now_ms()) : std::nullopt;
  Process* const p = examined ? &*examined : d.processes.look_at(pid, now_ms(), !kind.empty());
  if (p == nullptr)
    co_return refusal(fmt::format("process {}: it has ended, or was not started under this homed (see omctl ps)", pid),
                      ErrorCode::no_process);
  if (!may_command(d, {d.config.name, pid}, asker))
    co_return refusal(fmt::format("process {}: {}", pid, kNotYours), ErrorCode::not_permitted);
  const auto decay = cluster::decay_kind_named(kind);
  if (!kind.empty() && !decay)
    co_return refusal(fmt::format("there is no decay {}; choose one of {}", kind, cluster::kDecayKinds),
                      ErrorCode::invalid);
  const Json answer{{"ok", true},
                    {"pid", pid},
                    {"kind", kind.empty() ? cluster::name_of(p->job.decay) : kind},
                    {"calls_per_s", p->calls_per_s},
                    {"bytes_per_s", p->bytes_per_s}};
  if (!decay) co_return answer;
  p->job.decay = *decay;
  d.processes.store();
  co_return co_await publish_job(d, *p, answer);
}

Json set_of_node(Daemon& d, const Json& request, const Asker& asker) {
  for (const char* key : {"interval_ms", "slow", "fast"})
    if (const Json value = request.value(key, Json(0)); !value.is_number_integer() || value < 0 || value > UINT32_MAX)
      return refusal(cluster::kDecayRange, ErrorCode::invalid);
  Settings wanted = d.settings;
  cluster::DecaySettings& s = wanted.decay;
  s.interval_ms = field<i64>(request, "interval_ms", s.interval_ms);
  s.slow_permille = field<u32>(request, "slow", s.slow_permille);
  s.fast_permille = field<u32>(request, "fast", s.fast_permille);
  const bool changed = request.contains("interval_ms") || request.contains("slow") || request.contains("fast");
  if (changed && !may_administer(asker.uid)) return not_an_administrator("change the decay");
  if (!cluster::sensible(s)) return refusal(cluster::kDecayRange, ErrorCode::invalid);
  if (const std::string wrong = changed ? keep_settings(d, wanted) : ""; !wrong.empty()) return refusal(wrong);
  return {{"ok", true}, {"interval_ms", s.interval_ms}, {"slow", s.slow_permille}, {"fast", s.fast_permille}};
}

}  // namespace

awaitable<Json> set_decay(Daemon& d, Json request, Asker asker) {
  if (!request.contains("pid")) co_return set_of_node(d, request, asker);
  co_return co_await set_of_process(d, std::move(request), asker);
}

}  // namespace omig
