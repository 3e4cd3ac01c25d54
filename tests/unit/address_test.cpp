// SPDX-License-Identifier: Apache-2.0
// A node whose address has changed while it was off. 192.0.2.0/24 is nobody's (RFC 5737).
#include "homed/cluster/address.h"

#include <gtest/gtest.h>

#include <stdexcept>

namespace omig {
namespace {

Endpoint endpoint_of(const char* text) { return *Endpoint::parse(text, cluster::kHomedPort); }

cluster::Membership kept_elsewhere() {
  cluster::Membership membership;
  membership.id = 7;
  membership.listen = endpoint_of("192.0.2.7:1234");
  membership.peers = {endpoint_of("127.0.0.1:99")};
  return membership;
}

TEST(Address, IsThisMachinesOrNot) {
  EXPECT_TRUE(has_address(endpoint_of("127.0.0.1")));
  EXPECT_FALSE(has_address(endpoint_of("192.0.2.7")));
}

TEST(Address, IsFoundByTheCommandLineOrByThePeer) {
  const Endpoint said = endpoint_of("127.0.0.3:55");
  EXPECT_EQ(at_new_address(kept_elsewhere(), said, true, "").listen, said);
  EXPECT_EQ(at_new_address(kept_elsewhere(), said, false, "").listen, endpoint_of("127.0.0.1:1234"));
  cluster::Membership lonely = kept_elsewhere();
  lonely.peers.clear();
  EXPECT_EQ(at_new_address(lonely, said, false, "").listen, said);
}

TEST(Address, OfAMapIsOneThatItHas) {
  cluster::Membership membership = kept_elsewhere();
  membership.form = cluster::Form::map;
  membership.map = cluster::parse_resolved_map("7 192.0.2.7 1\n8 127.0.0.1 1\n").map;
  const cluster::Membership found = at_new_address(membership, endpoint_of("127.0.0.1"), false, "map");
  EXPECT_EQ(found.id, 8u);
  EXPECT_EQ(found.listen, endpoint_of("127.0.0.1:1234"));
  EXPECT_THROW(at_new_address(membership, endpoint_of("127.0.0.3"), true, "map"), std::runtime_error);
}

}  // namespace
}  // namespace omig
