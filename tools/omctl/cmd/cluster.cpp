// SPDX-License-Identifier: Apache-2.0
// omctl cluster: who belongs to it. All but `up` and `down` is done by homed.
#include <fmt/format.h>

#include "lib/base/shell_word.h"
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/commands.h"
#include "tools/omctl/cmd/map.h"
#include "tools/omctl/deploy/ssh_agent.h"
#include "tools/omctl/deploy/ssh_cluster.h"
#include "tools/omctl/quantity.h"

namespace omig {

namespace {

// Asks, and prints the answer as JSON if it is wanted. Nothing: it was refused, or was printed; *status is the exit's.
std::optional<nlohmann::json> asked(const nlohmann::json& request, bool json, int* status) {
  const auto answer = ask_homed(request);
  *status = 1;
  if (!answer) return std::nullopt;
  if (json) print_json(*answer);
  if (!answer->value("ok", false)) {
    *status = refused(*answer);
    return std::nullopt;
  }
  *status = 0;
  return json ? std::nullopt : answer;
}

int print_status(const nlohmann::json& request, bool json) {
  int status = 0;
  const auto answer = asked(request, json, &status);
  if (!answer) return status;
  say_replaced_keys(answer->value("replaced_keys", ""));
  print_line("cluster {}, founded by {}", answer->value("cluster", ""), answer->value("founder", ""));
  print_line("{} has the fingerprint {}{}", answer->value("node", ""), answer->value("identity", ""),
             answer->value("authority", false) ? ", and can invite and revoke nodes" : "");
  for (const auto& node : answer->value("revoked", nlohmann::json::array()))
    print_line("revoked: {}", node.get<std::string>());
  for (const auto& token : answer->value("tokens", nlohmann::json::array()))
    print_line("token {}: {} of {} nodes admitted{}", token.value("name", ""), token.value("admitted", 0),
               token.value("uses", 0), token.value("valid", false) ? "" : ", no longer valid");
  return 0;
}

int invite(const nlohmann::json& request, bool json) {
  int status = 0;
  const auto answer = asked(request, json, &status);
  if (!answer) return status;
  print_line("{}", answer->value("token", ""));
  if (answer->contains("name"))
    print_error_line("it admits {} node{} (--uses), and is valid until `omctl cluster revoke --token {}`",
                     answer->value("uses", 0), answer->value("uses", 0) == 1 ? "" : "s",
                     shell_word(answer->value("name", "")));
  else
    print_error_line("run `omctl join TOKEN` on the new node within {} s", answer->value("seconds", 0));
  if (answer->value("address", "").starts_with("127."))
    print_error_line(
        "other machines cannot reach this homed at {}; restart it with --listen ADDRESS, and check that the network is "
        "up",
        answer->value("address", ""));
  return 0;
}

int revoke(const std::string& node, bool json) {
  int status = 0;
  const auto answer = asked({{"op", "revoke"}, {"node", node}}, json, &status);
  if (!answer) return status;
  print_line("{} ({}) is revoked", node, answer->value("identity", ""));
  for (const auto& name : answer->value("withdrawn_tokens", nlohmann::json::array()))
    print_line("the token {}, which it knows, admits no more nodes", name.get<std::string>());
  return 0;
}

int revoke_token(const std::string& name, bool json) {
  int status = 0;
  const auto answer = asked({{"op", "revoke"}, {"token_name", name}}, json, &status);
  if (!answer) return status;
  const size_t nodes = answer->value("identities", nlohmann::json::array()).size();
  print_line("the token {} is revoked, with the {} node{} that it has admitted", name, nodes, nodes == 1 ? "" : "s");
  return 0;
}

}  // namespace

void say_replaced_keys(const std::string& backup_dir) {
  if (!backup_dir.empty()) print_error_line("the previous keys of this node are kept in {}", backup_dir);
}

int cluster_main(const cli::Words& words) {
  if (words.size() == 2 && words[0] == deploy::kAgentOption) return deploy::agent_main(words[1]);
  CLI::App app{"found a cluster, and start, invite or revoke its nodes", "omctl cluster"};
  app.require_subcommand(1);
  bool json = false;
  const auto subcommand = [&](const char* name, const char* summary, const char* example) {
    CLI::App* sub = app.add_subcommand(name, summary);
    cli::json_flag(*sub, json);
    cli::example(*sub, std::string("  omctl cluster ") + example);
    return sub;
  };
  CLI::App* const status = subcommand("status", "show this node's cluster and fingerprint", "status");
  CLI::App* const init = subcommand("init", "found a new cluster with this node as its only member", "init");
  CLI::App* const inviting =
      subcommand("invite", "print a token that brings a node in: omctl join TOKEN", "invite --uses 15");
  std::string seconds = "600", uses = "1", node, name;
  CLI::Option* const named =
      inviting->add_option("--name", name, "keep the token under this name until it is revoked, for a live image")
          ->type_name("NAME");
  inviting->add_option("--seconds", seconds, "how long it can be used, up to 604800")
      ->type_name("N")
      ->transform(whole_quantity(Unit::seconds, 10, 604'800))
      ->capture_default_str()
      ->excludes(named);
  inviting->add_option("--uses", uses, "how many nodes it brings in")
      ->type_name("N")
      ->check(cli::whole_number(1, 10'000))
      ->capture_default_str();
  CLI::App* const revoking = subcommand("revoke", "remove a node from the cluster at once", "revoke node7");
  revoking->add_option("NODE", node, "its name, number or fingerprint")->required();
  bool is_token = false;
  revoking->add_flag("--token", is_token, "NODE is a token's name: revoke it, and every node that it has admitted");
  deploy::UpOptions up_options;
  CLI::App* const up = subcommand("up", "start nodes on other machines through ssh, without root", "up pc1 pc2 pc3");
  deploy::add_options(*up, up_options);
  deploy::DownOptions down_options;
  CLI::App* const down = subcommand("down", "stop and remove the nodes that up has started", "down");
  deploy::add_options(*down, down_options);
  cli::example(app, "  omctl cluster up pc1 pc2\n  omctl cluster invite\n  omctl cluster revoke node7");
  if (const auto end = cli::parse(app, words)) return *end;
  if (status->parsed()) return print_status({{"op", "cluster"}}, json);
  if (init->parsed()) return print_status({{"op", "found"}}, json);
  if (up->parsed()) return deploy::cluster_up(up_options, json);
  if (down->parsed()) return deploy::cluster_down(down_options, json);
  if (is_token) return revoke_token(node, json);
  if (named->count() > 0) return invite({{"op", "invite"}, {"name", name}, {"uses", std::stoul(uses)}}, json);
  if (inviting->parsed())
    return invite({{"op", "invite"}, {"seconds", std::stoul(seconds)}, {"uses", std::stoul(uses)}}, json);
  return revoking->parsed() ? revoke(node, json) : kUsageError;
}

}  // namespace omig
