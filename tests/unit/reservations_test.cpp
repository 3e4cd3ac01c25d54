// SPDX-License-Identifier: Apache-2.0
// What is promised to one arrival is promised to no other.
#include "homed/migrate/reservations.h"

#include <gtest/gtest.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <vector>

#include "homed/process/proc.h"

namespace omig {
namespace {

constexpr u64 kGiB = 1ull << 30;
const VisitorKey kOne{"node1", 100}, kOther{"node1", 200};

// Sent by hand: no scheduler has asked for a place before the ticket.
TEST(Reservations, WhoIsSentByHandHasItsMemoryKept) {
  Reservations places;
  places.host_started(kOne, 1'000, 4 * kGiB, 77, 0);
  EXPECT_EQ(places.reserved_bytes(60'000), 4 * kGiB) << "as long as its host runs";
  EXPECT_EQ(places.reserved_bytes(60'000, kOther), 4 * kGiB);
  EXPECT_EQ(places.reserved_bytes(60'000, kOne), 0u) << "its own share is free for it";
}

TEST(Reservations, WhatItHasGrownToCounts) {
  Reservations places;
  places.reserve(kOne, 1, kGiB, 5'000);
  places.host_started(kOne, 1'000, 2 * kGiB, 77, 1'000);
  EXPECT_EQ(places.reserved_bytes(9'000), 2 * kGiB);
  places.host_started(kOne, 1'000, 0, 78, 2'000);  // of a guest that moves on nobody may know it
  EXPECT_EQ(places.reserved_bytes(9'000), 2 * kGiB);
}

// What has come is missing from the free memory already.
TEST(Reservations, OnlyWhatIsStillToComeIsKept) {
  Reservations places;
  places.reserve(kOther, 1, kGiB, 5'000);
  places.host_started(kOne, 1'000, 4 * kGiB, 77, 0);
  const auto receive = [&](u64 bytes) { places.note_received([&](pid_t host) { return host == 77 ? bytes : 0; }); };
  receive(3 * kGiB);
  EXPECT_EQ(places.reserved_bytes(0), 2 * kGiB);
  receive(5 * kGiB);  // it has grown on its way
  EXPECT_EQ(places.reserved_bytes(0), kGiB);
  places.host_started(kOne, 1'000, 4 * kGiB, 78, 0);  // it tries again
  EXPECT_EQ(places.reserved_bytes(0), 5 * kGiB);
}

// As a host has it: its guest is the child of the first process in the guest's room.
TEST(Reservations, AHostsGuestTellsWhatHasCome) {
  constexpr size_t kBytes = 32 << 20;
  int ends[2];
  ASSERT_EQ(socketpair(AF_UNIX, SOCK_STREAM, 0, ends), 0);
  char byte = 'x';
  const pid_t host = fork();
  if (host == 0) {
    close(ends[0]);
    const pid_t first = fork(), guest = first == 0 ? fork() : -1;
    if (guest == 0) {
      const std::vector<char> memory(kBytes, byte);
      if (write(ends[1], memory.data(), 1) == 1 && read(ends[1], &byte, 1) != 0) _exit(1);
    }
    while (wait(nullptr) > 0) {
    }
    _exit(0);
  }
  close(ends[1]);
  ASSERT_EQ(read(ends[0], &byte, 1), 1);
  EXPECT_GE(descendants_rss_bytes(host), kBytes);
  close(ends[0]);  // they end
  waitpid(host, nullptr, 0);
  EXPECT_EQ(descendants_rss_bytes(host), 0u);
}

TEST(Reservations, EndWithTheirTimeOrTheirHost) {
  Reservations places;
  places.reserve(kOne, 1, kGiB, 5'000);
  places.host_started(kOther, 1'000, kGiB, 77, 0);
  EXPECT_EQ(places.reserved(5'001), 1);
  const auto nobody = [](const VisitorKey&) { return false; };
  places.review_reservations([](pid_t) { return true; }, nobody, 5'001);
  EXPECT_TRUE(places.arriving());
  places.review_reservations([](pid_t) { return false; }, nobody, 5'001);
  EXPECT_FALSE(places.arriving());
  EXPECT_EQ(places.reserved_bytes(5'001), 0u);
}

}  // namespace
}  // namespace omig
