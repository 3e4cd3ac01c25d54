// SPDX-License-Identifier: Apache-2.0
// One end of a session between a host and the file server. It never blocks. One thread may send while another
// receives.
#pragma once

#include "homed/host/fileserver/name_protocol.h"

namespace omig::host {

class NameStream {
 public:
  NameStream(Fd connection, Seals seals, bool is_server);

  int fd() const { return connection_.get(); }
  // These return false if the stream is of no more use, which it also is if the other end falls far behind.
  bool send(const NameMessage& message);
  bool flush();
  size_t unsent_bytes() const { return unsent_.size(); }
  // Appends the messages that have come whole.
  bool receive(std::vector<NameMessage>* messages);

 private:
  void seal(std::string_view plain);
  bool decode(std::string_view plain, std::vector<NameMessage>* messages);

  Fd connection_;
  Seal out_, in_;
  const size_t most_message_bytes_;
  std::vector<u8> unsent_, incoming_;
  size_t sealed_bytes_ = 0;  // `incoming_` begins with so much of a record.
  std::string length_;       // Each message begins with a u32.
  std::optional<ItemDecoder> decoder_;
};

}  // namespace omig::host
