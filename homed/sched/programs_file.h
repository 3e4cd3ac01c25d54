// SPDX-License-Identifier: Apache-2.0
// Keeps what homed knows of programs across its restarts. The loss of the file costs only some first runs.
#pragma once

#include <string>
#include <utility>

#include "lib/cluster/stored_programs.h"
#include "lib/os/error_text.h"
#include "lib/os/file.h"
#include "lib/os/log.h"

namespace omig {

class ProgramsFile {
 public:
  ProgramsFile(const std::string& kept_dir, cluster::Programs& programs)
      : path_(kept_dir + "/programs.json"), programs_(programs) {
    const auto text = read_text_file(path_, cluster::kMostStoredProgramsBytes);
    if (!text) return;
    if (auto loaded = cluster::load_programs(*text))
      programs_ = std::move(*loaded);
    else
      log("{} is damaged or of another version; it will be replaced as programs run", path_);
  }

  void note_change() { has_changed_ = true; }

  void save() {
    if (std::exchange(has_changed_, false) && !replace_file_for_now(path_, cluster::store_programs(programs_)))
      log("cannot write {}: {}; a restarted homed will have to learn about programs again", path_, error_text());
  }

  void save_if_due(i64 now_ms) {
    constexpr i64 kEvery_ms = 60'000;
    if (!has_changed_ || now_ms < due_ms_) return;
    due_ms_ = now_ms + kEvery_ms;
    save();
  }

 private:
  const std::string path_;
  cluster::Programs& programs_;
  bool has_changed_ = false;
  i64 due_ms_ = 0;
};

}  // namespace omig
