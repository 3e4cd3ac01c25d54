// SPDX-License-Identifier: Apache-2.0
// The user's shell on a pseudo-terminal, started by `omctl run`. Only the thread of the io_context may use this class.
#pragma once

#include <sys/ioctl.h>

#include <boost/asio/io_context.hpp>
#include <boost/asio/posix/stream_descriptor.hpp>
#include <boost/asio/steady_timer.hpp>
#include <functional>
#include <memory>
#include <optional>

#include "lib/base/error.h"
#include "lib/base/types.h"
#include "lib/os/fd.h"

namespace omig::web {

class Shell : public std::enable_shared_from_this<Shell> {
 public:
  // It gets no bytes if there were none for a while, or if the terminal is closed.
  using Reader = std::function<void(std::string_view bytes)>;

  explicit Shell(boost::asio::io_context& io) : master_(io), process_(io), timer_(io) {}

  Expected<> start(const winsize& size);
  // The terminal closes when the shell has ended and all is read, or when nobody has read for ten minutes.
  bool is_open() const { return master_.is_open(); }
  void hang_up();
  void resize(const winsize& size);
  // Returns how many of the bytes the terminal has taken. `sent` counts the earlier ones, so a write can be repeated.
  size_t write(std::string_view bytes, std::optional<u64> sent);
  // `received` counts the bytes that the reader has. The last piece is given again until that includes it.
  void read(u64 received, Reader reader);

 private:
  void await_output();
  void answer_reader();
  void after(std::chrono::seconds time, void (Shell::*action)());

  boost::asio::posix::stream_descriptor master_, process_;
  Fd slave_;  // While this is open, the master reports no error, whatever the programs close.
  boost::asio::steady_timer timer_;
  Reader reader_;
  std::string piece_;
  u64 input_bytes_ = 0, output_bytes_ = 0;
  bool has_exited_ = false;
};

}  // namespace omig::web
