// SPDX-License-Identifier: Apache-2.0
// JSON from peers and from people, and the texts in it, as the libraries take them apart: gossip, move plans, jobs.
// Fields may be missing, of another type, out of range. What the daemon makes of whole requests: requests.cpp.
#include "homed/host/pages.h"
#include "homed/host/source.h"
#include "lib/base/fields.h"
#include "lib/cluster/doors.h"
#include "lib/cluster/job.h"
#include "lib/confine/allow.h"
#include "tests/fuzz/fuzz.h"

namespace {

using namespace omig;
using Json = nlohmann::json;

const fuzz::Goals goals{"gossip", "farewell", "files", "preparation", "membership", "ticket", "job", "deputy.allow"};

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
  for (const host::Preparation& p : host::preparations_from_json(json)) {
    goals.reached("preparation");
    CLAIM(p.start <= p.used_start && p.used_start <= p.used_end && p.used_end <= p.end);
  }
  goals.reached("ticket", Ticket::from_json(json).has_value());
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
  as_membership(json);
  if (json.is_string()) as_text(json);
  return 0;
}
