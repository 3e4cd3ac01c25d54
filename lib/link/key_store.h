// SPDX-License-Identifier: Apache-2.0
// A node's keys on disk. All files have mode 0600.
//
//   identity.pem          the node's key and certificate, the cluster's certificate and the multicast key
//   authority.pem         the cluster's private key, on the founder only
//   pending-identity.pem  an identity that a founder has issued, but whose join has not succeeded yet
//   replaced-keys-TIME/   copies of the first two and of revoked.json, made before they were replaced
//
// A lost authority cannot be made again, so no failure and no crash may cost a key. Renaming identity.pem into place
// is the commit point of a replacement: the node has all of its old keys before it, and all of its new ones after it.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "lib/link/identity.h"

namespace omig {

inline constexpr std::string_view kKeyBackupPrefix = "replaced-keys-";

// Changes nothing on disk. Fails if identity.pem is missing or damaged, or if others may read a key. An authority.pem
// that does not belong to the node's cluster is ignored.
std::optional<Identity> load_identity(const std::string& dir, std::string* error);

// Loads the identity, or founds a cluster of one node if the directory holds no key at all.
std::optional<Identity> load_or_found(const std::string& dir, const std::string& node, std::string* error);

// Makes `identity` the node's identity, or fails and leaves the keys as they are. Keys that were there are first
// copied to a new directory, whose path goes to *backup_dir. An authority.pem of the same cluster stays in place.
bool keep_identity(const std::string& dir, const Identity& identity, std::string* error,
                   std::string* backup_dir = nullptr);

// A token works once, so the certificate it bought is saved until keep_identity() succeeds.
bool keep_pending_identity(const std::string& dir, const Identity& identity, std::string* error);
std::optional<Identity> load_pending_identity(const std::string& dir);

}  // namespace omig
