// SPDX-License-Identifier: Apache-2.0
// Processes that descend from one parent by fork have most pages in common. These travel to a node only once, and are
// shared there. This is what the two ends of a move say to each other for that:
//
//   1. The offer names the family, and the mappings that the process shares with relatives at home.
//   2. After the welcome the source sends a key for digests, and the target answers whether it wants those mappings.
//   3. If so they go into a new template (families.h). Otherwise the target has one already.
//   4. The guest is forked from the template. Unless the source has just sent those pages, it gets their digests, and
//      the pre-copy then sends only the ones that differ.
#pragma once

#include "homed/host/memory/pre_copy.h"
#include "lib/link/conversation.h"

namespace omig::host {

struct Family {
  // Whoever knows the name can get a copy of the family's memory. So it is a secret of this mover and that node.
  std::string name;
  std::vector<Preparation> shared;

  static Family of(pid_t pid, const std::string& node, std::span<const Preparation> prepared);
  static Family from_offer(const nlohmann::json& offer);
  void add_to(nlohmann::json* offer) const;
};

// Returns those of a process' prepared mappings that lie within one of a template's. Its guest inherits no others, so
// only their pages may go into the template.
Ranges inheritable(std::span<const Preparation> in_template, std::span<const Preparation> prepared);

// The first move of a family to a node makes the others wait, for they can then use what it has brought.
class FamilyTurn {
 public:
  explicit FamilyTurn(std::string family);
  ~FamilyTurn();
  FamilyTurn(const FamilyTurn&) = delete;
  FamilyTurn& operator=(const FamilyTurn&) = delete;

 private:
  const std::string family_;
  bool is_first_ = false;
};

// These return false, or nothing, if the other end is gone.
bool send_digest_key(Conversation& target, const PreCopy& pre_copy);
std::optional<PageDigests::Key> receive_digest_key(Conversation& source);
bool tell_digests(Conversation& source, const PageDigests::Key& key, pid_t guest, const Ranges& inherited);
bool receive_digests(Conversation& target, PreCopy& pre_copy);

}  // namespace omig::host
