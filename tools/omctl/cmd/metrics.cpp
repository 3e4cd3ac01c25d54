// SPDX-License-Identifier: Apache-2.0
#include <fmt/format.h>

#include "tools/omctl/client.h"
#include "tools/omctl/cmd/commands.h"

namespace omig {

int metrics_main(const cli::Words& words) {
  CLI::App app{"this node's metrics, in Prometheus' text format", "omctl metrics"};
  bool json = false;
  cli::json_flag(app, json);
  cli::example(app,
               "  omctl metrics | grep omig_moves_total\n  omctl set metrics 10.0.0.1:7948    # homed serves them");
  if (const auto end = cli::parse(app, words)) return *end;
  auto answer = ask_homed({{"op", "metrics"}});
  if (!answer) return 1;
  if (!answer->value("ok", false)) return refused(*answer);
  const std::string text = text_field(*answer, "text");
  answer->erase("text");
  fmt::print("{}", json ? json_line(*answer) : text);
  return 0;
}

}  // namespace omig
