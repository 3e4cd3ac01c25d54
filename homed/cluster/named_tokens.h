// SPDX-License-Identifier: Apache-2.0
// Join tokens for machines that keep no keys, such as PCs that boot the live image. A named token does not expire and
// outlives homed. It records the keys that it has admitted, so that they can be revoked together.
#pragma once

#include <nlohmann/json.hpp>
#include <string>
#include <vector>

#include "lib/base/error.h"
#include "lib/base/types.h"

namespace omig {

// The file tokens.json. Every change is on the disk before it takes effect. The file holds no secret, only digests.
class NamedTokens {
 public:
  // Each admitted key takes a place on the list of revocations when its token is revoked.
  static constexpr u32 kMostUses = 500;

  // Tokens of another cluster than `cluster`, which is a fingerprint, are ignored.
  NamedTokens(const std::string& kept_dir, std::string cluster);

  // Returns the new token's secret.
  Expected<std::string> create(const std::string& name, u32 uses);

  bool is_valid(const std::string& secret) const;
  // Records a key. One that the token has admitted before does not count again.
  Expected<> admit(const std::string& secret, const std::string& fingerprint);

  // Makes the token invalid, and returns the keys that it has admitted. It stays listed until remove().
  Expected<std::vector<std::string>> withdraw(const std::string& name);
  Expected<> remove(const std::string& name);
  // Makes the tokens invalid that this key's owner knows, because they have admitted it. Returns their names.
  Expected<std::vector<std::string>> withdraw_known_to(const std::string& fingerprint);

  // Returns `name`, `uses`, `admitted` and `valid` of each token.
  nlohmann::json describe() const;

 private:
  struct Token {
    std::string name;
    std::string digest;  // It is empty once the token is withdrawn.
    u32 uses = 0;
    std::vector<std::string> admitted;
  };

  Expected<> save() const;

  std::string file_;
  std::string cluster_;
  std::vector<Token> tokens_;
  bool damaged_ = false;
};

}  // namespace omig
