// SPDX-License-Identifier: Apache-2.0
#include "lib/client/client.h"

#include <gtest/gtest.h>
#include <sys/socket.h>
#include <sys/un.h>

#include "tests/unit/temporary_directory.h"

namespace omig {
namespace {

TEST(Client, TakesNoLateAnswerForThatOfTheNextRequest) {
  const test::TemporaryDirectory directory;
  sockaddr_un address{.sun_family = AF_UNIX};
  (directory / "homed.sock").copy(address.sun_path, sizeof address.sun_path - 1);
  const Fd listener(socket(AF_UNIX, SOCK_STREAM, 0));
  ASSERT_EQ(bind(listener.get(), reinterpret_cast<const sockaddr*>(&address), sizeof address), 0);
  ASSERT_EQ(listen(listener.get(), 1), 0);
  Client client = Client::connect(directory.path()).value();
  const Fd homed(accept(listener.get(), nullptr, nullptr));

  EXPECT_FALSE(client.ask({{"op", "first"}}, milliseconds(1)));
  EXPECT_EQ(client.error(), ETIMEDOUT);
  const std::string answers = "{\"to\": 1}\n{\"to\": 2}\n";
  ASSERT_TRUE(write_all(homed.get(), answers.data(), answers.size()));
  EXPECT_EQ(client.ask({{"op", "second"}}).value_or(Json()), Json({{"to", 2}}));
  EXPECT_EQ(client.error(), 0);
}

}  // namespace
}  // namespace omig
