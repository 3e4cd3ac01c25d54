// SPDX-License-Identifier: Apache-2.0
// Asynchronous socket I/O for the event loop: on io_uring, or on epoll and plain calls where the kernel forbids that.
#pragma once

#include <functional>
#include <memory>
#include <span>

#include "lib/base/error.h"
#include "lib/base/types.h"

namespace omig::host {

// One thread uses it. Callbacks run only within dispatch(), and a descriptor has one operation at a time.
class SocketIo {
 public:
  using Callback = std::function<void(long result)>;

  virtual ~SocketIo() = default;

  // Calls back once, with poll(2)'s events, when the descriptor is readable or has hung up.
  virtual void watch(int fd, Callback done) = 0;
  // Sends all of `out`, which may be empty, and then receives into `in`. The result is the number of bytes received, or
  // 0 or less if either step has failed. Both buffers must stay valid until then.
  virtual void exchange(int fd, std::span<const u8> out, std::span<u8> in, Callback done) = 0;

  // Returns true if operations are queued that only dispatch() will start.
  virtual bool has_queued() const = 0;
  // Starts what is queued and runs the callbacks of what has finished. With `wait`, at least one has.
  virtual void dispatch(bool wait) = 0;
  // This descriptor is readable while dispatch() has something to do.
  virtual int fd() const = 0;
};

Expected<std::unique_ptr<SocketIo>> make_ring_io();
std::unique_ptr<SocketIo> make_epoll_io();

}  // namespace omig::host
