// SPDX-License-Identifier: Apache-2.0
// The JSON that movers and hosts hear from other nodes (docs/internals/host.md), as types. Some of it is read as root.
// Nothing here throws, whatever a peer says, and nothing needs a process: tests/fuzz/messages.cpp runs all of it.
#pragma once

#include <array>
#include <map>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <vector>

#include "homed/host/platform/clock_shift.h"
#include "lib/base/scheduling.h"
#include "lib/base/usage_limits.h"
#include "lib/link/conversation.h"
#include "lib/link/lending.h"
#include "lib/os/cpu_features.h"
#include "lib/wire/link.h"

namespace omig::host {

// What a node of an earlier release does not say of itself. A source that says it answers a target's questions
// (homed/host/platform/questions.h).
struct Machine {
  CpuFeatures features;
  u64 xsave_components = 0;  // The kernel has enabled these.
  u32 possible_cpus = 0;
  u32 kernel_abilities = 0;  // homed/host/platform/kernel_abilities.h
  bool operator==(const Machine&) const = default;
};

// What a process takes for granted of its processor and its kernel.
struct Platform {
  std::vector<std::string> cpu_flags;
  std::map<u32, u32> xsave;  // the offset of each component
  std::string vdso_sha256;
  std::string vdso_id;  // empty: of an older node
  std::optional<Machine> machine{};
  static const Platform& here();  // A guest has that of its home.
  bool operator==(const Platform&) const = default;
};

// Why a process that is used to `theirs` cannot live on `node`, which has `ours` and that setting; nothing: it can.
// These are the rules for a platform without a Machine, to which no node can adapt.
std::optional<std::string> why_unfit(const Platform& theirs, const Platform& ours, const std::string& node,
                                     bool mixed_cpus);

struct Uptime {
  i64 monotonic_ns = 0, boottime_ns = 0;
  static Uptime now();
  bool operator==(const Uptime&) const = default;
};

// The first words of a move.
struct MoveRequest {
  i32 pid = 0;
  std::string home;
  u32 uid = 0;      // at home
  u32 version = 0;  // of its engine
  u32 moves = 0;    // so far
  std::string job;
  Platform platform;
  std::string boot_id;                      // of the kernel whose very clocks it has; empty: of none
  Uptime ahead{};                           // its clocks, of this node's
  bool exports_token = true;                // Conversation::link_token; an older node wants to be told one
  bool keeps = false;                       // The source can keep the connection for its next move.
  u64 rss_bytes = 0;                        // On a kept connection no ticket has told the target.
  bool may_cache = false;                   // Its home has a file server, and allows caching.
  u32 groups_digest = 0;                    // Home has a file server for each set of groups. It is 0 if unknown.
  std::vector<u64> quota_free_devices;
  bool expects_sharing = false;             // It is likely to map shared memory that has a name.
  bool home_keeps = false;                  // Its home has enough memory to keep its pages.
  std::optional<ClockShift> clocks{};       // A node of an earlier release does not tell them.
  std::vector<lending::Extent> borrowed{};  // The pages of these remote mappings are lent, and not to be used unasked.

  // `now`: this node's clocks as it is sent, or has come. Nothing: it is malformed.
  nlohmann::json to_json(Uptime now) const;
  static std::optional<MoveRequest> from_json(const nlohmann::json& json, Uptime now);
  bool operator==(const MoveRequest&) const = default;
};

// Returns the devices of home's setting `quota_free`, from a request or an order to depart.
std::vector<u64> quota_free_devices_in(const nlohmann::json& json);

// The answer of a target that has made a cell.
struct Welcome {
  Endpoint door;  // for the deputy's links
  std::vector<bool> files_there;
  bool file_runs = true;                                     // it takes kRunFile
  std::optional<std::array<u8, wire::kTokenBytes>> token{};  // of and for older nodes
  bool keeps = false;   // The connection stays open after the commit, and links may come before the target is ready.
  bool extras = false;  // The image's extras are to follow it, as the offer has proposed.
  bool remote_memory = false;            // It serves image::kRemote mappings.
  std::optional<wire::Cipher> stream{};  // Pages come ahead as in migrate/page_stream.h, as the offer has proposed.
  bool memory_file = false;              // It serves /proc/self/mem.
  bool borrows = false;                  // It knows MoveRequest::borrowed.
  bool recovers = false;                 // It knows wire::kAbleToRecover.
  bool relatives = false;                // That begins as in migrate/relatives.h, for the offer has named a family.

  nlohmann::json to_json() const;
  // `files`: how many were offered. Nothing: it is malformed.
  static std::optional<Welcome> from_json(const nlohmann::json& json, size_t files);
  bool operator==(const Welcome&) const = default;
};

// Which of the `files` that were offered a target asks for, ascending. Nothing: it is malformed.
std::optional<std::vector<size_t>> wanted_from_json(const nlohmann::json& list, size_t files);

struct MoveTarget {
  Endpoint at;  // of its homed
  std::string node;
  std::optional<Ticket> ticket;  // Without one, the move needs a kept connection.
};

// Of a homed to a host. What is missing or malformed is empty, or 0, which names no guest and no thread.
struct Order {
  std::string op;
  i32 pid = 0;
  bool closed = false;                // list
  std::optional<MoveTarget> target;   // migrate
  std::optional<u64> may_grow_bytes;  // migrate, home: only the homed of the guest's node knows this
  std::optional<u64> continues;       // stop: an older homed does not count them
  std::string job;                    // job
  i32 tid = 0;                        // directed
  u64 mask = 0;                       // directed
  std::map<i32, Scheduling> threads;  // scheduling
  std::vector<UsageLimit> limits;     // scheduling

  static Order from_json(const nlohmann::json& json);
};

}  // namespace omig::host
