// SPDX-License-Identifier: Apache-2.0
#include "lib/monitor/record_log.h"

#include <fcntl.h>

#include <boost/crc.hpp>
#include <cerrno>
#include <cstring>

#include "lib/base/types.h"
#include "lib/os/fd.h"
#include "lib/os/file.h"
#include "lib/os/log.h"

namespace omig::monitor {
namespace {

// The first byte cannot occur in UTF-8, so no command line in a record can pass for the start of another record.
constexpr std::string_view kMagic = "\xffOH\x01";  // The last byte is the format's version.
constexpr size_t kHeaderBytes = 12;                // The magic, the length and the checksum.
constexpr size_t kMaxFileBytes = 128 << 20;

u32 checksum(std::string_view bytes) {
  boost::crc_32_type crc;
  crc.process_bytes(bytes.data(), bytes.size());
  return crc.checksum();
}

std::string framed(std::string_view record) {
  const u32 words[] = {static_cast<u32>(record.size()), checksum(record)};
  return std::string(kMagic).append(reinterpret_cast<const char*>(words), sizeof words).append(record);
}

}  // namespace

std::vector<std::string> RecordLog::read() {
  const std::string file = read_file(path_, kMaxFileBytes);
  std::vector<std::string> records;
  size_t intact_bytes = 0;
  for (size_t at = 0; (at = file.find(kMagic, at)) != std::string::npos && file.size() - at >= kHeaderBytes;) {
    u32 words[2];
    std::memcpy(words, &file[at + kMagic.size()], sizeof words);
    const std::string_view record = std::string_view(file).substr(at + kHeaderBytes, words[0]);
    if (record.size() != words[0] || checksum(record) != words[1]) {
      ++at;
      continue;
    }
    records.emplace_back(record);
    at += kHeaderBytes + record.size();
    intact_bytes += kHeaderBytes + record.size();
  }
  if (intact_bytes != file.size())
    log("{}: {} bytes are damaged or of another version, and are skipped", path_, file.size() - intact_bytes);
  count_ = records.size();
  return records;
}

void RecordLog::append(std::string_view record) {
  const std::string bytes = framed(record);
  const Fd file(open(path_.c_str(), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600));
  errno = file ? ENOSPC : errno;  // A short write sets no error.
  note_result(file && write(file.get(), bytes.data(), bytes.size()) == std::ssize(bytes));
  ++count_;
}

void RecordLog::rewrite(const std::vector<std::string>& records) {
  std::string bytes;
  for (const std::string& record : records) bytes += framed(record);
  const bool written = replace_file_for_now(path_, bytes);
  note_result(written);
  // Without room for a second copy the file would never shrink, so it begins anew.
  if (!written) unlink(path_.c_str());
  count_ = records.size();
}

void RecordLog::note_result(bool written) {
  if (!written && !failing_) log("cannot write {}: {}; a restart will lose this history", path_, std::strerror(errno));
  failing_ = !written;
}

}  // namespace omig::monitor
