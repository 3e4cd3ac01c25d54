// SPDX-License-Identifier: Apache-2.0
// What this homed shows others to be let in, and whom it lets in itself.
#pragma once

#include <boost/asio/ssl.hpp>
#include <memory>
#include <optional>
#include <string>

#include "homed/cluster/stream.h"
#include "lib/link/identity.h"

namespace omig {

class Credentials {
 public:
  // Of the directory for what outlives a reboot; a node that has none founds a cluster of its own. Throws
  // std::runtime_error.
  Credentials(std::string kept_dir, const std::string& node);

  const Identity& identity() const { return identity_; }
  asio::ssl::context& context() { return *context_; }
  const std::string& fingerprint() const { return fingerprint_; }  // of this node
  const std::string& cluster() const { return cluster_; }          // fingerprint of the authority
  bool may_admit() const { return !identity_.authority.empty(); }
  // Returns the secret for the digests of this user's files, in hexadecimal. It lasts as long as the node's key, so
  // other nodes find the files that they have stored.
  std::string digest_secret(uid_t user) const;
  // Another identity since? Conversations begun under an older one are over.
  u64 generation() const { return generation_; }

  // Changing the identity takes two steps, so that a join which fails leaves the keys alone. begin_change() uses the
  // new identity in memory only. commit_change() writes it to disk, and sets *backup_dir to the copy of the old keys;
  // it returns an empty string or the reason for its failure. abort_change() goes back to the identity on disk, and
  // does nothing after a commit.
  void begin_change(Identity identity);
  std::string commit_change(std::string* backup_dir);
  void abort_change();
  bool changing() const { return committed_.has_value(); }

  const Revocations& revocations() const { return revocations_; }
  bool revoked(const std::string& fingerprint) const { return revocations_.has(fingerprint); }
  // A list that another node tells. True: it was news, and is kept.
  bool learn(const Json& list);
  // Puts a node on the list. Empty: done, else why not.
  std::string revoke(const std::string& fingerprint);

 private:
  void use(Identity identity);
  std::string keep(Revocations list);
  void load_revocations();

  std::string kept_dir_;
  Identity identity_;
  struct Committed {
    Identity identity;
    Revocations revocations;
  };
  std::optional<Committed> committed_;  // What to go back to while a change is under way.
  std::string fingerprint_, cluster_;
  std::unique_ptr<asio::ssl::context> context_;
  u64 generation_ = 0;
  Revocations revocations_;
};

}  // namespace omig
