// SPDX-License-Identifier: Apache-2.0
#include "homed/host/platform/questions.h"

#include <mutex>

#include "homed/host/platform/vdso_proxy.h"
#include "homed/host/ptrace/proc.h"
#include "homed/host/ptrace/trace.h"
#include "lib/base/clocks.h"
#include "lib/base/fields.h"
#include "lib/os/proc.h"

namespace omig::host {
namespace {

// The last answer about a subject. A host serves one home, which has another only after a reboot.
template <typename T>
class LastAnswer {
 public:
  std::shared_ptr<const T> find(const std::string& key) {
    const std::lock_guard lock(mutex_);
    return key == key_ ? answer_ : nullptr;
  }
  std::shared_ptr<const T> keep(std::string key, T answer) {
    const std::lock_guard lock(mutex_);
    key_ = std::move(key);
    return answer_ = std::make_shared<const T>(std::move(answer));
  }

 private:
  std::mutex mutex_;  // Protects the following fields.
  std::string key_;
  std::shared_ptr<const T> answer_;
};

struct MeasuredOffset {
  Questions::ClockOffset offset;
  i64 at_ns = 0;
};

struct KnownAnswers {
  LastAnswer<std::vector<u8>> vdso;
  LastAnswer<CpuidTable> cpuid;
  LastAnswer<MeasuredOffset> clock;
};

KnownAnswers& known_answers() {
  static KnownAnswers answers;
  return answers;
}

std::string cpuid_key(const Platform& platform) { return platform.machine ? to_text(platform.machine->features) : ""; }

// A guest's /proc/PID/environ belongs to root, because it is not dumpable.
std::string baseline_of(pid_t pid) {
  constexpr u64 kMostBytes = 1 << 20;
  const std::optional<image::MmMap> mm = read_mm(pid);
  if (!mm || mm->env_end < mm->env_start) return "";
  std::string block(std::min(mm->env_end - mm->env_start, kMostBytes), '\0');
  if (!read_memory(pid, mm->env_start, block.data(), block.size())) return "";
  const std::string level = environment_variable(block, kBaselineVariable).value_or("");
  return features_of_level(level) ? level : "";
}

std::unexpected<Error> malformed_answer() {
  return failure("the sending node broke off the move, or its answer was malformed; see its host.log");
}

}  // namespace

// A host that has never had to ask has a vdso and a processor that are as good as home's.
nlohmann::json answer_question(const nlohmann::json& question, const MoveRequest& request, pid_t pid) {
  const std::string subject = text_field(question, "ask");
  if (subject == "clock") return {{subject, clock_ns(CLOCK_MONOTONIC) + request.ahead.monotonic_ns}};
  if (subject == "baseline") return {{subject, baseline_of(pid)}};
  if (subject == "cpuid") {
    const auto known = known_answers().cpuid.find(cpuid_key(request.platform));
    return {{subject, (known ? *known : CpuidTable::of_this_processor()).to_json()}};
  }
  if (subject == "vdso") {
    const auto known = known_answers().vdso.find(request.platform.vdso_id);
    if (known) return {{subject, hex_encode(known->data(), known->size())}};
    if (request.platform.vdso_id == Platform::here().vdso_id)
      return {{subject, hex_encode(own_vdso().data(), own_vdso().size())}};
  }
  return nlohmann::json::object();
}

Expected<nlohmann::json> Questions::ask(const char* subject) {
  std::optional<nlohmann::json> answer;
  if (source_.send({{"ok", true}, {"ask", subject}})) answer = source_.receive();
  if (!answer || !answer->contains(subject)) return malformed_answer();
  return std::move(*answer);
}

Expected<std::shared_ptr<const std::vector<u8>>> Questions::home_vdso() {
  const std::string& id = request_.platform.vdso_id;
  if (auto known = known_answers().vdso.find(id)) return known;
  if (id == Platform::here().vdso_id) return known_answers().vdso.keep(id, {own_vdso().begin(), own_vdso().end()});
  const Expected<nlohmann::json> answer = ask("vdso");
  if (!answer) return failure(answer.error());
  const std::string text = text_field(*answer, "vdso");
  std::vector<u8> bytes(text.size() / 2);
  if (bytes.empty() || !hex_decode(text, bytes.data(), bytes.size())) return malformed_answer();
  return known_answers().vdso.keep(id, std::move(bytes));
}

Expected<std::shared_ptr<const CpuidTable>> Questions::home_cpuid() {
  if (auto known = known_answers().cpuid.find(cpuid_key(request_.platform))) return known;
  const Expected<nlohmann::json> answer = ask("cpuid");
  std::optional<CpuidTable> table = answer ? CpuidTable::from_json(answer->at("cpuid")) : std::nullopt;
  if (!table) return malformed_answer();
  return known_answers().cpuid.keep(cpuid_key(request_.platform), std::move(*table));
}

Expected<std::string> Questions::baseline() {
  return ask("baseline").transform([](const nlohmann::json& answer) { return text_field(answer, "baseline"); });
}

// As in NTP, the exchange with the shortest round trip counts. A measurement is used again for as long as clocks drift
// apart by less than a millisecond, unless the request's own one-way sample contradicts it.
Expected<Questions::ClockOffset> Questions::clock_offset() {
  constexpr i64 kFreshNs = 10'000'000'000;
  constexpr i64 kLongestDelayNs = 1'000'000'000;
  constexpr int kExchanges = 3;
  const i64 at_least_ns = request_.ahead.monotonic_ns;
  if (const auto known = known_answers().clock.find(request_.home);
      known && clock_ns(CLOCK_MONOTONIC) - known->at_ns < kFreshNs &&
      at_least_ns > known->offset.ns - kLongestDelayNs && at_least_ns <= known->offset.ns + known->offset.error_ns)
    return known->offset;
  ClockOffset best;
  for (int i = 0; i < kExchanges; ++i) {
    const i64 asked_ns = clock_ns(CLOCK_MONOTONIC);
    const Expected<nlohmann::json> answer = ask("clock");
    const i64 half_ns = (clock_ns(CLOCK_MONOTONIC) - asked_ns) / 2;
    const i64 theirs_ns = answer ? field<i64>(*answer, "clock", -1) : -1;
    if (theirs_ns < 0 || theirs_ns >= i64{1} << 62) return malformed_answer();
    if (i == 0 || half_ns < best.error_ns) best = {theirs_ns - asked_ns - half_ns, half_ns};
  }
  known_answers().clock.keep(request_.home, {best, clock_ns(CLOCK_MONOTONIC)});
  return best;
}

}  // namespace omig::host
