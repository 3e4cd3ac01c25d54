// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/direct_source.h"

#include "homed/host/fileserver/inspection.h"
#include "lib/client/client.h"
#include "lib/mfs/protocol.h"

namespace omig::host {

// Opening the file here shows that the guest's deputy may read it.
NameItem locate_source(const NameItem& question, const NameAttributes& attributes, const std::string& path_in_mfs,
                       const std::string& state_dir) {
  constexpr milliseconds kLongest{4'000};
  const auto item = [](const nlohmann::json& answer) {
    return NameItem{NameItem::Kind::source, "", answer.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace)};
  };
  const nlohmann::json host = json_from(question.data);
  const bool is_mfs = !path_in_mfs.empty();
  const mfs::Proof proof = is_mfs ? mfs::Proof::version : mfs::Proof::identity;
  const Fd file = open_quietly(question.path);
  const std::string fingerprint = mfs::fingerprint(file.get(), proof);
  if (!host.is_object() || fingerprint.empty() || !is_unchanged(file.get(), "", attributes))
    return item({{"reason", "home cannot identify the file's version"}});
  const std::string node = is_mfs ? path_in_mfs.substr(0, path_in_mfs.find('/')) : text_field(host, "node");
  const std::string server = is_mfs ? "node " + node : "the mount on " + node;
  std::optional<nlohmann::json> answer = nlohmann::json::object();
  if (!host.value("servers", nlohmann::json()).contains(server)) {
    std::optional<Client> homed = Client::connect(state_dir);
    answer = homed ? homed->ask({{"op", "mfs_ticket"}, {"node", node}, {"purpose", is_mfs ? "read" : "dfsa"}}, kLongest)
                   : std::nullopt;
  }
  if (!answer) return item({{"reason", "home's homed does not answer"}});
  answer->update({{"server", server}, {"proof", static_cast<u32>(proof)}, {"fingerprint", fingerprint}});
  NameItem source = item(*answer);
  source.path = is_mfs ? path_in_mfs.substr(node.size()) : question.path;
  return source;
}

}  // namespace omig::host
