// SPDX-License-Identifier: Apache-2.0
#include "homed/cluster/credentials.h"

#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <stdexcept>

#include "lib/link/key_store.h"
#include "lib/os/error_text.h"
#include "lib/os/file.h"
#include "lib/os/log.h"

namespace omig {

namespace {

constexpr size_t kMostKept = 1 << 20;

std::string file_of(const std::string& kept_dir) { return kept_dir + "/revoked.json"; }

}  // namespace

Credentials::Credentials(std::string kept_dir, const std::string& node) : kept_dir_(std::move(kept_dir)) {
  std::string error;
  auto identity = load_or_found(kept_dir_, node, &error);
  if (!identity) throw std::runtime_error(error);
  use(std::move(*identity));
  load_revocations();
  if (const std::string file = kept_dir_ + "/authority.pem"; !may_admit() && access(file.c_str(), F_OK) == 0)
    log("{} is damaged or belongs to another cluster, so this node cannot invite or revoke; the file is left as it is",
        file);
}

std::string Credentials::digest_secret(uid_t user) const {
  const Mac secret = mac_of(mac_of(ClusterKey{}, identity_.key), "omig file digests " + std::to_string(user));
  return hex_encode(secret.data(), secret.size());
}

void Credentials::use(Identity identity) {
  context_ = std::make_unique<asio::ssl::context>(member_context(identity));
  identity_ = std::move(identity);
  fingerprint_ = fingerprint_of(identity_.certificate);
  cluster_ = fingerprint_of(identity_.cluster);
  ++generation_;
}

void Credentials::begin_change(Identity identity) {
  abort_change();
  committed_ = {identity_, revocations_};
  // A new certificate in the same cluster takes neither the authority nor the revocations away.
  if (fingerprint_of(identity.cluster) == cluster_)
    identity.authority = identity_.authority;
  else
    revocations_ = {};
  use(std::move(identity));
}

std::string Credentials::commit_change(std::string* backup_dir) {
  std::string error;
  if (!keep_identity(kept_dir_, identity_, &error, backup_dir)) return error;
  committed_.reset();
  if (!backup_dir->empty()) log("the previous keys of this node are kept in {}", *backup_dir);
  if (revocations_.number == 0) return "";
  if (const std::string wrong = keep(revocations_); !wrong.empty())
    log("the list of revoked nodes could not be stored, and lasts only until homed ends: {}", wrong);
  return "";
}

void Credentials::abort_change() {
  if (!committed_) return;
  if (fingerprint_of(committed_->identity.cluster) != cluster_) revocations_ = std::move(committed_->revocations);
  use(std::move(committed_->identity));
  committed_.reset();
}

// One of another cluster has another signature, and is none of ours.
void Credentials::load_revocations() {
  revocations_ = {};
  const auto text = read_text_file(file_of(kept_dir_), kMostKept);
  const auto kept = text ? revocations_from_json(json_from(*text)) : std::nullopt;
  if (kept && is_signed(*kept, identity_.cluster)) revocations_ = *kept;
}

std::string Credentials::keep(Revocations list) {
  const std::string file = file_of(kept_dir_);
  // Until a change of cluster is committed, the file holds the list of the old cluster.
  const bool in_memory_only = committed_ && fingerprint_of(committed_->identity.cluster) != cluster_;
  if (!in_memory_only && !replace_file(file, to_json(list).dump() + "\n"))
    return fmt::format("cannot write {}: {}", file, error_text());
  revocations_ = std::move(list);
  return "";
}

bool Credentials::learn(const Json& told) {
  const auto list = revocations_from_json(told);
  if (!list || list->number <= revocations_.number || !is_signed(*list, identity_.cluster)) return false;
  const std::string wrong = keep(*list);
  if (wrong.empty()) return true;
  log("the list of revoked nodes could not be stored, and lasts only until homed ends: {}",
      wrong);  // they are revoked until this homed ends
  revocations_ = *list;
  return true;
}

std::string Credentials::revoke(const std::string& fingerprint) {
  Revocations list = revocations_;
  if (list.has(fingerprint)) return "";
  if (list.nodes.size() >= kMostRevoked)
    return fmt::format("{} nodes are revoked already: found a new cluster (omctl cluster init)", kMostRevoked);
  ++list.number;
  list.nodes.push_back(fingerprint);
  if (!sign(&list, identity_)) return "the cluster's authority is not on this node";
  return keep(std::move(list));
}

}  // namespace omig
