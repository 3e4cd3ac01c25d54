// SPDX-License-Identifier: Apache-2.0
// JSON from peers and from people, and the texts in it, as the libraries take them apart: gossip, moves, orders, jobs.
// Fields may be missing, of another type, out of range. What the daemon makes of whole requests: requests.cpp.
#include "homed/host/platform/messages.h"

#include "homed/host/memory/pages.h"
#include "homed/host/memory/source.h"
#include "lib/base/fields.h"
#include "lib/cluster/doors.h"
#include "lib/cluster/job.h"
#include "lib/confine/allow.h"
#include "tests/fuzz/fuzz.h"

namespace {

using namespace omig;
using Json = nlohmann::json;

const fuzz::Goals goals{"gossip",       "farewell", "files",   "preparation", "membership", "ticket",    "job",
                        "deputy.allow", "fit",      "welcome", "wanted",      "migrate",    "scheduling"};

void as_gossip(const Json& json) {
  constexpr i64 kNow_ms = 1'000'000;
  cluster::Window window;
  cluster::Doors doors(window);
  if (!goals.reached("gossip", doors.take(json, kNow_ms))) return;
  std::set<Endpoint> places;
  for (const auto& [id, seen] : window.all()) CLAIM(id == seen.entry.id && places.insert(seen.entry.endpoint).second);
  // What we pass on, others understand.
  for (const Json& told : doors.tell(kNow_ms, cluster::kMaxWindow)) {
    const auto entry = cluster::entry_from_json(told);
    CLAIM(entry);
    CLAIM(goals.reached("farewell", told.contains("left")) != places.contains(entry->endpoint));
  }
}

void as_move_plan(const Json& json) {
  std::vector<image::File> files;
  if (goals.reached("files", host::files_from_json(json, &files) && !files.empty()))
    CLAIM(host::files_to_json(files) == json);
  files.resize(2);
  host::take_exact_paths(json, files);
  for (const host::Preparation& p : host::preparations_from_json(json)) {
    goals.reached("preparation");
    CLAIM(p.start <= p.used_start && p.used_start <= p.used_end && p.used_end <= p.end);
  }
  goals.reached("ticket", Ticket::from_json(json).has_value());
}

void as_move_request(const Json& json) {
  constexpr host::Uptime kNow{1'000'000, 2'000'000};
  static const host::Platform ours{{"sse2", "avx", "bmi2", "erms"}, {{2, 576}}, "bytes", "notes"};
  const auto request = host::MoveRequest::from_json(json, kNow);
  if (!request) return;
  CLAIM(host::MoveRequest::from_json(request->to_json(kNow), kNow) == request);  // as it moves on
  const bool fits_mixed = !why_unfit(request->platform, ours, "node2", true);
  if (goals.reached("fit", !why_unfit(request->platform, ours, "node2", false))) CLAIM(fits_mixed);
}

void as_move_answer(const Json& json) {
  constexpr size_t kOffered = 3;
  if (const auto welcome = host::Welcome::from_json(json, kOffered)) {
    goals.reached("welcome");
    CLAIM(welcome->files_there.size() == kOffered && host::Welcome::from_json(welcome->to_json(), kOffered) == welcome);
  }
  if (const auto wanted = host::wanted_from_json(json, kOffered)) {
    goals.reached("wanted", !wanted->empty());
    CLAIM(wanted->size() <= kOffered);
    for (const size_t i : *wanted) CLAIM(i < kOffered);
  }
}

void as_order(const Json& json) {
  const auto order = host::Order::from_json(json);
  goals.reached("migrate", order.target.has_value());
  goals.reached("scheduling", !order.threads.empty());
}

void as_membership(const Json& json) {
  const auto membership = cluster::membership_from_json(json);
  if (goals.reached("membership", membership.has_value())) CLAIM(cluster::membership_from_json(to_json(*membership)));
}

void as_text(const std::string& text) {
  const cluster::Job job = cluster::job_from(text);
  if (goals.reached("job", job.locked)) CLAIM(cluster::job_from(text_of(job)) == job);
  std::string wrong;
  const auto allow = confine::parse_allow(text, &wrong);
  CLAIM(allow.has_value() == wrong.empty());
  goals.reached("deputy.allow", allow && !allow->paths.empty());
}

}  // namespace

int LLVMFuzzerTestOneInput(const u8* data, size_t bytes) {
  const Json json = json_from({reinterpret_cast<const char*>(data), bytes});
  if (json.is_discarded()) return 0;
  as_gossip(json);
  as_move_plan(json);
  as_move_request(json);
  as_move_answer(json);
  as_order(json);
  as_membership(json);
  if (json.is_string()) as_text(json);
  return 0;
}
