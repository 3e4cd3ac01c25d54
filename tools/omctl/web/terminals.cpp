// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/web/terminals.h"

#include <fmt/format.h>

#include "lib/link/peer.h"
#include "tools/omctl/web/api.h"

namespace omig::web {
namespace {

winsize window_of(const Json& arguments) {
  const auto cells = [&](const char* key, i64 usual) {
    return static_cast<u16>(std::clamp<i64>(field(arguments, key, usual), 1, 1000));
  };
  return {cells("rows", 24), cells("columns", 80), 0, 0};
}

Json act_on_shell(Shell& shell, const std::string& action, const Json& arguments) {
  if (action == "write") {
    const std::string digits = text_field(arguments, "data");
    std::string bytes(digits.size() / 2, 0);
    if (!hex_decode(digits, bytes.data(), bytes.size())) return refusal("the data must be hexadecimal", "invalid");
    const auto sent = arguments.contains("sent") ? std::optional(field<u64>(arguments, "sent", 0)) : std::nullopt;
    return {{"ok", true}, {"written", shell.write(bytes, sent)}};
  }
  if (action == "resize")
    shell.resize(window_of(arguments));
  else if (action == "close")
    shell.hang_up();
  else
    return refusal("the action must be open, read, write, resize or close", "invalid");
  return {{"ok", true}};
}

}  // namespace

std::optional<Asset> Terminals::find_asset(std::string_view name) const {
  if (name == "xterm.js") return Asset{name, "text/javascript; charset=utf-8", xterm_.script};
  if (name == "xterm.css") return Asset{name, "text/css; charset=utf-8", xterm_.style};
  return std::nullopt;
}

Json Terminals::open_shell(const winsize& size) {
  // A browser has six connections to a server, and each shell keeps one of them waiting.
  constexpr size_t kMostShells = 4;
  if (shells_.size() >= kMostShells)
    return refusal(fmt::format("{} shells are open already; end one of them first", kMostShells), "busy");
  const auto shell = std::make_shared<Shell>(io_);
  if (const Expected<> started = shell->start(size); !started) return refusal(started.error().message, "failed");
  // With a counter, a page that has outlived its server would type into a shell of the next one.
  std::array<u8, 16> random{};
  fill_random(random.data(), random.size());
  const std::string id = hex_encode(random.data(), random.size());
  shells_[id] = shell;
  return {{"ok", true}, {"id", id}};
}

void Terminals::call(const Json& arguments, const std::function<void(Json)>& answer) {
  std::erase_if(shells_, [](const auto& each) { return !each.second->is_open(); });
  const std::string action = text_field(arguments, "action");
  if (action == "open") return answer(open_shell(window_of(arguments)));
  const auto found = shells_.find(text_field(arguments, "id"));
  if (found == shells_.end()) return answer(refusal("the shell has ended", "ended"));
  if (action != "read") return answer(act_on_shell(*found->second, action, arguments));
  found->second->read(field<u64>(arguments, "received", 0), [answer](std::string_view bytes) {
    answer({{"ok", true}, {"data", hex_encode(bytes.data(), bytes.size())}});
  });
}

}  // namespace omig::web
