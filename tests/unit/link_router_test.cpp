// SPDX-License-Identifier: Apache-2.0
// How homed finds the visit of a connection that comes to its port.
#include "homed/migrate/link_router.h"

#include <gtest/gtest.h>

namespace omig {
namespace {

Token token_of_visit(pid_t visit) { return {static_cast<u8>(visit), static_cast<u8>(visit >> 8)}; }

LinkRouter::Found knock(LinkRouter& router, pid_t visit, i32 pid, i64 now_ms = 0) {
  wire::Hello hello{.pid = pid, .extra_bytes = sizeof(wire::ThreadExtra)};
  fill_random(hello.nonce, sizeof hello.nonce);
  std::vector<u8> record;
  seals_of(token_of_visit(visit), hello, false)
      .value()
      .to_host.seal(std::vector<u8>(hello.extra_bytes), &record, &hello);
  return router.find(hello, record, now_ms);
}

LinkRouter router_with_visits(pid_t count) {
  LinkRouter router;
  for (pid_t visit = 1; visit <= count; ++visit) router.add({100 + visit % 2, visit}, token_of_visit(visit), {visit});
  return router;
}

TEST(LinkRouting, GoesByTheTokenWhateverThePid) {
  LinkRouter router = router_with_visits(50);
  EXPECT_EQ(knock(router, 7, 7).destination, (LinkRouter::Destination{101, 7}));
  EXPECT_EQ(knock(router, 8, 7).destination, (LinkRouter::Destination{100, 8}));
  EXPECT_EQ(knock(router, 1, 4711).destination, (LinkRouter::Destination{101, 1}));
}

TEST(LinkRouting, IsCertainThatAnEndedVisitOrHostIsGone) {
  LinkRouter router = router_with_visits(4);
  router.remove({101, 3}, 0);
  router.remove_host(100);
  for (const pid_t visit : {2, 3, 4, 99}) {
    const LinkRouter::Found found = knock(router, visit, visit);
    EXPECT_FALSE(found.destination) << visit;
    EXPECT_TRUE(found.is_certain) << visit;
  }
  EXPECT_TRUE(knock(router, 1, 1).destination);
}

TEST(LinkRouting, UnderAFloodServesKnownProcessesAndRefusesNobodyForGood) {
  LinkRouter router = router_with_visits(500);
  int strangers = 0;
  while (knock(router, 999, 9999).is_certain) ASSERT_LT(++strangers, 100);
  EXPECT_TRUE(knock(router, 1, 1).destination);
  EXPECT_FALSE(knock(router, 2, 4711).is_certain);
  EXPECT_TRUE(knock(router, 2, 4711, 1'000).destination);
}

}  // namespace
}  // namespace omig
