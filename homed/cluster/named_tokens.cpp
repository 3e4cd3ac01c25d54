// SPDX-License-Identifier: Apache-2.0
#include "homed/cluster/named_tokens.h"

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <utility>

#include "lib/base/fields.h"
#include "lib/base/printable.h"
#include "lib/link/mac.h"
#include "lib/os/error_text.h"
#include "lib/os/file.h"

namespace omig {

namespace {

std::string digest_of_secret(const std::string& secret) {
  const Mac mac = mac_of(ClusterKey{}, secret);
  return hex_encode(mac.data(), mac.size());
}

bool has_key(const std::vector<std::string>& keys, const std::string& fingerprint) {
  return std::ranges::contains(keys, fingerprint);
}

}  // namespace

NamedTokens::NamedTokens(const std::string& kept_dir, std::string cluster)
    : file_(kept_dir + "/tokens.json"), cluster_(std::move(cluster)) {
  const auto text = read_text_file(file_);
  if (!text) {
    damaged_ = errno != ENOENT;
    return;
  }
  try {
    const nlohmann::json kept = json_from(*text);
    if (kept.at("cluster") != cluster_) return;
    for (const nlohmann::json& each : kept.at("tokens"))
      tokens_.push_back({each.at("name"), each.at("digest"), each.at("uses"), each.at("admitted")});
  } catch (const nlohmann::json::exception&) {
    tokens_.clear();
    damaged_ = true;
  }
}

Expected<> NamedTokens::save() const {
  if (damaged_) return failure(file_ + " is damaged or unreadable; restore it, or remove it to forget its tokens");
  nlohmann::json list = nlohmann::json::array();
  for (const Token& token : tokens_)
    list.push_back(
        {{"name", token.name}, {"digest", token.digest}, {"uses", token.uses}, {"admitted", token.admitted}});
  if (replace_file(file_, nlohmann::json{{"cluster", cluster_}, {"tokens", list}}.dump(2) + "\n")) return {};
  return failure(fmt::format("cannot write {}: {}", file_, error_text()));
}

Expected<std::string> NamedTokens::create(const std::string& name, u32 uses) {
  constexpr size_t kLongestName = 64;
  if (name.empty() || name.size() > kLongestName || name != printable(name) || uses == 0 || uses > kMostUses)
    return failure(ErrorCode::invalid,
                   fmt::format("a named token needs a name of 1 to {} printable bytes, and admits from 1 to {} nodes",
                               kLongestName, kMostUses));
  if (std::ranges::contains(tokens_, name, &Token::name))
    return failure(ErrorCode::invalid,
                   fmt::format("there is a token named {} already; choose another name, or revoke that token", name));
  std::array<u8, 16> random{};
  fill_random(random.data(), random.size());
  std::string secret = hex_encode(random.data(), random.size());
  tokens_.push_back({name, digest_of_secret(secret), uses, {}});
  return save().transform([&] { return secret; });
}

bool NamedTokens::is_valid(const std::string& secret) const {
  return std::ranges::contains(tokens_, digest_of_secret(secret), &Token::digest);
}

Expected<> NamedTokens::admit(const std::string& secret, const std::string& fingerprint) {
  const auto token = std::ranges::find(tokens_, digest_of_secret(secret), &Token::digest);
  if (token == tokens_.end()) return failure(ErrorCode::invalid, "the token is not valid; create another");
  if (has_key(token->admitted, fingerprint)) return {};
  if (token->admitted.size() >= token->uses)
    return failure(ErrorCode::invalid,
                   fmt::format("the token {} has admitted all of its {} nodes; create another, with --uses N",
                               token->name, token->uses));
  token->admitted.push_back(fingerprint);
  return save();
}

Expected<std::vector<std::string>> NamedTokens::withdraw(const std::string& name) {
  const auto token = std::ranges::find(tokens_, name, &Token::name);
  if (token == tokens_.end())
    return failure(ErrorCode::invalid, fmt::format("no token is named {}; omctl cluster status lists them", name));
  token->digest.clear();
  return save().transform([&] { return token->admitted; });
}

Expected<> NamedTokens::remove(const std::string& name) {
  std::erase_if(tokens_, [&](const Token& token) { return token.name == name; });
  return save();
}

Expected<std::vector<std::string>> NamedTokens::withdraw_known_to(const std::string& fingerprint) {
  std::vector<std::string> names;
  for (Token& token : tokens_) {
    if (token.digest.empty() || !has_key(token.admitted, fingerprint)) continue;
    token.digest.clear();
    names.push_back(token.name);
  }
  if (names.empty()) return names;
  return save().transform([&] { return names; });
}

nlohmann::json NamedTokens::describe() const {
  nlohmann::json list = nlohmann::json::array();
  for (const Token& token : tokens_)
    list.push_back({{"name", token.name},
                    {"uses", token.uses},
                    {"admitted", token.admitted.size()},
                    {"valid", !token.digest.empty()}});
  return list;
}

}  // namespace omig
