// SPDX-License-Identifier: Apache-2.0
#include "homed/process/allow.h"

#include <fmt/format.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <filesystem>

#include "lib/confine/allow.h"
#include "lib/confine/stored_allow.h"
#include "lib/os/error_text.h"

namespace omig {

namespace {

std::string directory_of(const Daemon& d) { return d.config.kept_dir + "/deputy.allow"; }
std::string file_of(const Daemon& d, uid_t uid) { return fmt::format("{}/{}", directory_of(d), uid); }

// Empty: done; else why not.
std::string keep(Daemon& d, uid_t uid, const std::string& text) {
  std::string wrong;
  if (!confine::parse_allow(text, &wrong)) return "deputy.allow, " + wrong;
  mkdir(directory_of(d).c_str(), 0700);
  if (replace_file(file_of(d, uid), confine::to_stored(text))) {
    d.allowances.insert(uid);
    return "";
  }
  return fmt::format("cannot write {}: {}", file_of(d, uid), error_text());
}

std::string forget(Daemon& d, uid_t uid) {
  if (unlink(file_of(d, uid).c_str()) == 0 || errno == ENOENT) {
    d.allowances.erase(uid);
    return "";
  }
  return fmt::format("cannot remove {}: {}", file_of(d, uid), error_text());
}

}  // namespace

void restore_allowances(Daemon& d) {
  std::error_code none;
  for (const auto& file : std::filesystem::directory_iterator(directory_of(d), none)) {
    const std::string name = file.path().filename().string();  // or what a rename did not come to: UID.new
    if (name.find_first_not_of("0123456789") == std::string::npos)
      d.allowances.insert(static_cast<uid_t>(std::strtoul(name.c_str(), nullptr, 10)));
  }
}

Json answer_allow(Daemon& d, const Json& request, const Asker& asker) {
  const uid_t uid = field<u32>(request, "uid", asker.uid);
  if (uid != asker.uid && asker.uid != 0)
    return refusal("only root may read or change another user's deputy.allow", ErrorCode::not_permitted);
  if (const auto it = request.find("text"); it != request.end()) {
    if (!it->is_null() && !it->is_string()) return refusal("text must be a string or null", ErrorCode::invalid);
    const std::string wrong = it->is_null() ? forget(d, uid) : keep(d, uid, it->get<std::string>());
    if (!wrong.empty()) return refusal(wrong, ErrorCode::invalid);
  }
  Json answer{{"ok", true}, {"uid", uid}, {"text", nullptr}};
  if (!d.allowances.contains(uid)) return answer;
  if (const auto text = read_text_file(file_of(d, uid), confine::kMostStoredAllowBytes))
    answer["text"] = confine::from_stored(*text);
  return answer;
}

std::optional<std::string> why_not_held(const Daemon& d, const Process& process) {
  if (process.job.held || !d.allowances.contains(process.uid)) return std::nullopt;
  return "it is not confined by its user's deputy.allow; start it with omctl run (see omctl help allow)";
}

}  // namespace omig
