// SPDX-License-Identifier: Apache-2.0
// A newcomer's proof that it has the private key to the public key that it enrolls.
#pragma once

#include <string>

namespace omig {

// Returns a signature in hexadecimal, which is valid only with this token's secret. The key is PEM.
std::string prove_key(const std::string& private_key, const std::string& secret);
bool is_key_proven(const std::string& public_key_hex, const std::string& secret, const std::string& proof);

}  // namespace omig
