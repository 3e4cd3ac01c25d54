// SPDX-License-Identifier: Apache-2.0
// The calls that another node makes on an exported directory. Nothing beside that directory may be read or changed.
#include <fcntl.h>
#include <sys/stat.h>

#include <filesystem>
#include <fstream>

#include "lib/mfs/exported_files.h"
#include "tests/fuzz/fuzz.h"

namespace {

using namespace omig;
namespace fs = std::filesystem;
using mfs::Op;

const fuzz::Goals goals({"read", "renamed", "linked"});

// The export lies so deep that a few `..` would still end in this directory.
struct Site {
  Site() {
    fs::create_directories(base / "export");
    fs::create_directories(base / "private");
    std::ofstream(base / "private/a") << "confidential";
    std::ofstream(base / "export/a") << "public";
    fs::create_symlink("../private", base / "export/out");
  }
  Site(const Site&) = delete;
  Site& operator=(const Site&) = delete;
  ~Site() {
    std::error_code ignored;
    fs::remove_all(top, ignored);
  }

  std::string state_outside() const {
    std::string state;
    for (const char* const name : {"", "private", "private/a"})
      state += mfs::fingerprint(Fd(open((base / name).c_str(), O_PATH)).get(), mfs::Proof::version) + ";";
    return state;
  }

  std::string path_from(fuzz::Bytes& input) const {
    using namespace std::string_view_literals;
    constexpr std::array kNames{"a"sv, "b"sv, "out"sv, ".."sv, "."sv, ""sv, "private"sv, "..\0"sv};
    const u8 form = input.take<u8>();
    std::string path = (form & 4) != 0 ? base : base / "export";
    for (int i = 0; i < form % 4; ++i) path.append("/").append(kNames.at(input.take<u8>() % kNames.size()));
    return path;
  }

  const fs::path top = fs::temp_directory_path() / ("omig-fuzz-exports-" + std::to_string(getpid()));
  const fs::path base = top / "1/2/3/4/5/6";
};

}  // namespace

int LLVMFuzzerTestOneInput(const u8* data, size_t bytes) {
  const Site site;
  const std::string before = site.state_outside();
  mfs::ExportedFiles files((site.base / "export").string(), false);
  u32 handle = 0;
  for (fuzz::Bytes input(data, std::min<size_t>(bytes, 512)); !input.empty();) {
    const u8 choice = input.take<u8>();
    mfs::Call call{Op{choice % 32U},
                   site.path_from(input),
                   {input.take<u16>(), input.take<u16>()},
                   site.path_from(input),
                   choice >= 128 ? handle : 0};
    if (call.op == Op::set_mode || call.op == Op::make_directory) call.args[0] |= S_IRWXU;  // It must stay removable.
    const mfs::Reply reply = files.execute(call);
    if (call.op == Op::open && reply.result > 0) handle = reply.result;
    goals.reached("read", reply.data == "public");
    goals.reached("renamed", call.op == Op::rename && reply.result == 0);
    goals.reached("linked", call.op == Op::symlink && reply.result == 0);
    CLAIM(!reply.data.contains("confid"));
    CLAIM(site.state_outside() == before);
  }
  return 0;
}
