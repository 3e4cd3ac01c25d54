// SPDX-License-Identifier: Apache-2.0
#include "homed/api/job.h"

#include "homed/migrate/job_order.h"

namespace omig {

namespace {

// Nothing: `wrong` says what was asked for that there is not.
std::optional<cluster::JobChange> change_from(const Daemon& d, const Json& request, std::string* wrong) {
  cluster::JobChange change;
  if (const auto it = request.find("lock"); it != request.end()) {
    if (!it->is_boolean()) {
      *wrong = "lock must be true or false, not " + it->dump();
      return std::nullopt;
    }
    change.locked = it->get<bool>();
    change.node = "";  // unless one is named
  }
  if (const auto it = request.find("node"); it != request.end() && !it->is_null())
    change.node = node_meant_by(d, it->is_string() ? it->get<std::string>() : it->dump());
  if (request.contains("kind")) {
    change.kind = cluster::job_kind_named(text_field(request, "kind"));
    if (!change.kind)
      *wrong = fmt::format("there is no kind {}; choose one of {}", request["kind"].dump(), cluster::kJobKinds);
  }
  if (request.contains("decay")) {
    change.decay = cluster::decay_kind_named(text_field(request, "decay"));
    if (!change.decay)
      *wrong = fmt::format("there is no decay {}; choose one of {}", request["decay"].dump(), cluster::kDecayKinds);
  }
  if (const auto it = request.find("disclosure"); it != request.end()) {
    if (!it->is_number_unsigned() || it->get<u64>() > cluster::kDiscloseAll)
      *wrong = fmt::format("disclosure must be 0 to {}, not {}", cluster::kDiscloseAll, it->dump());
    else
      change.disclosure = it->get<u32>();
  }
  if (const auto it = request.find("protect"); it != request.end()) {
    if (!it->is_number_unsigned() || it->get<u64>() > cluster::kMostProtect_s)
      *wrong = fmt::format("protect must be 0 to {} seconds, not {}", cluster::kMostProtect_s, it->dump());
    else
      change.protect_s = it->get<u32>();
  }
  if (const auto it = request.find("protect_mb"); it != request.end()) {
    if (!it->is_number_unsigned() || it->get<u64>() > cluster::kMostProtect_mb)
      *wrong = fmt::format("protect_mb must be 0 to {} MiB, not {}", cluster::kMostProtect_mb, it->dump());
    else
      change.protect_mb = it->get<u32>();
  }
  if (const auto it = request.find("held"); it != request.end()) {
    if (!it->is_boolean())
      *wrong = "held must be true or false, not " + it->dump();
    else
      change.held = it->get<bool>();
  }
  return wrong->empty() ? std::optional(change) : std::nullopt;
}

Json answer_of(i32 pid, const cluster::Job& job) {
  Json answer{{"ok", true}, {"pid", pid}, {"job", cluster::text_of(job)}};
  tell_job(answer, job);
  return answer;
}

}  // namespace

void tell_job(Json& answer, const cluster::Job& job) {
  answer["locked"] = job.locked;
  if (job.locked && !job.node.empty()) answer["locked_to"] = job.node;
  answer["kind"] = cluster::name_of(job.kind);
  answer["decay"] = cluster::name_of(job.decay);
  answer["disclosure"] = job.disclosure;
  answer["protect"] = job.protect_s;
  answer["protect_mb"] = job.protect_mb;
  answer["held"] = job.held;
}

awaitable<Json> set_job(Daemon& d, Json request, Asker asker) {
  const i32 pid = field<i32>(request, "pid", 0);
  // Who asks about itself and is not known is about to become something else (tools/omctl/cmd/launch.cpp).
  Process* p = d.processes.look_at(pid, now_ms(), pid != asker.pid);
  const bool is_about_to_exec = pid == asker.pid && request.contains("variable");
  if (p == nullptr && is_about_to_exec) {
    const cluster::Job job = cluster::job_from(text_field(request, "variable"));
    d.processes.expect_job(pid, cluster::text_of(job));
    co_return answer_of(pid, job);
  }
  if (p == nullptr)
    co_return refusal(fmt::format("process {}: it has ended, or was not started under this homed (see omctl ps)", pid),
                      ErrorCode::no_process);
  std::string wrong;
  const auto change = change_from(d, request, &wrong);
  if (!change) co_return refusal(wrong, ErrorCode::invalid);
  if (change->any() && !may_command(d, {d.config.name, pid}, asker))
    co_return refusal(fmt::format("process {}: {}", pid, kNotYours), ErrorCode::not_permitted);
  if (const std::string node = change->node.value_or("");
      !node.empty() && node != "home" && !is_this_node(d, node) && d.window.find(node) == nullptr)
    co_return refusal(unknown_node(node), ErrorCode::no_node);
  if (!change->any()) co_return answer_of(pid, p->job);
  p->job = change->applied_to(p->job);
  // Hundreds of `omctl run` may start at once. Their environments have the job until the next scan stores it.
  if (!is_about_to_exec) d.processes.store();
  co_return co_await publish_job(d, *p, answer_of(pid, p->job));
}

awaitable<Json> publish_job(Daemon& d, const Process& process, Json answer) {
  const i32 pid = process.pid;
  const std::string node = process.node;
  if (co_await tell_job_to_host(d, pid)) co_return answer;
  co_return refusal(fmt::format("process {}: the change did not reach {}, where it runs; try again", pid, node),
                    ErrorCode::busy);
}

}  // namespace omig
