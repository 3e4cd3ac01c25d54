// SPDX-License-Identifier: Apache-2.0
// What `omctl doctor` says about io_uring.
#include <gtest/gtest.h>

#include <nlohmann/json.hpp>

#include "tests/system/lab.h"

namespace omig::test {

namespace {

nlohmann::json io_uring_probe(const fs::path& state_dir, const char* own_setting) {
  const Outcome outcome = run({.words = {omctl_path(), "doctor", "--json"},
                               .environment = {{"OMIG_DIR", state_dir}, {"OMIG_IO_URING", own_setting}}});
  const nlohmann::json report = nlohmann::json::parse(outcome.out);
  for (const nlohmann::json& probe : report.at("probes"))
    if (probe.at("name") == "io_uring") return probe;
  return {};
}

TEST(Doctor, WithoutAHomedItsOwnEnvironmentDecidesOnIoUring) {
  const nlohmann::json probe = io_uring_probe(fresh_directory("no-homed"), "0");
  EXPECT_EQ(probe.at("ok"), false);
  EXPECT_EQ(probe.at("needed"), false);
  EXPECT_EQ(probe.at("detail"),
            "a homed started from here would use plain calls: it is switched off by OMIG_IO_URING=0");
}

TEST(Doctor, ARunningHomedDecidesOnIoUring) {
  const Lab plain(1, {}, {}, {{"OMIG_IO_URING", "0"}});
  EXPECT_EQ(io_uring_probe(plain.state_dir(1), "1").at("detail"),
            "homed uses plain calls: it is switched off by OMIG_IO_URING=0");

  if (io_uring_probe(fresh_directory("no-homed"), "1").at("ok") == false) GTEST_SKIP() << "the kernel forbids io_uring";
  const Lab ring(1, {}, {}, {{"OMIG_IO_URING", "1"}});
  const nlohmann::json probe = io_uring_probe(ring.state_dir(1), "0");
  EXPECT_EQ(probe.at("ok"), true);
  EXPECT_EQ(probe.at("detail"), "homed uses it");
}

}  // namespace

}  // namespace omig::test
