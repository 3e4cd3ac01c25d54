// SPDX-License-Identifier: Apache-2.0
// For fuzzers whose input is JSON. Changed byte by byte it is hardly ever JSON still, so most changes are of one value.
#include <cstring>
#include <random>

#include "lib/base/fields.h"

using omig::u8;

extern "C" size_t LLVMFuzzerMutate(u8* data, size_t bytes, size_t most);

namespace {

using Json = nlohmann::json;

Json json_in(const u8* data, size_t bytes) { return omig::json_from({reinterpret_cast<const char*>(data), bytes}); }

// 0: it does not fit.
size_t put(const Json& json, u8* to, size_t most) {
  constexpr size_t kLongest = 8 << 10;  // longer ones take time and show nothing new
  const std::string text = json.dump(-1, ' ', false, Json::error_handler_t::replace);
  return text.size() > std::min(most, kLongest) ? 0 : text.copy(reinterpret_cast<char*>(to), most);
}

void collect(Json& json, std::vector<Json*>* all) {
  all->push_back(&json);
  if (json.is_structured())
    for (Json& part : json) collect(part, all);
}

// By libFuzzer, which knows what the target compares with.
std::string changed(std::string text) {
  const size_t bytes = text.size();
  text.resize(bytes + 32);
  text.resize(LLVMFuzzerMutate(reinterpret_cast<u8*>(text.data()), bytes, text.size()));
  return text;
}

void change(Json& value, std::mt19937& random) {
  if (value.is_string()) {
    value = changed(value);
  } else if (value.is_number_integer()) {
    omig::u64 number = value;
    LLVMFuzzerMutate(reinterpret_cast<u8*>(&number), sizeof number, sizeof number);
    value = random() % 2 == 0 ? number : value.get<omig::u64>() + random() % 5 - 2;
  } else if (value.is_structured() && !value.empty()) {
    const auto part = std::next(value.begin(), static_cast<long>(random() % value.size()));
    if (random() % 2 == 0)
      value.erase(part);
    else if (value.is_array())
      value.push_back(Json(*part));
    else
      value[changed(part.key())] = *part;
  } else {
    value = value != true;
  }
}

}  // namespace

extern "C" size_t LLVMFuzzerCustomMutator(u8* data, size_t bytes, size_t most, unsigned seed) {
  static const Json edges = Json::parse(R"([null, true, false, "", [], {}, 0, 1, -1, 0.001, 0.5, 65535, 65536, 1e7,
      2147483647, -2147483648, 4294967295, 4294967296, 1e18, 9223372036854775807, -9223372036854775808,
      18446744073709551615, 1e308, -1e308, 1e-308])");
  std::mt19937 random(seed);
  Json json = json_in(data, bytes);
  if (json.is_discarded() || random() % 16 == 0) return LLVMFuzzerMutate(data, bytes, most);
  std::vector<Json*> all;
  collect(json, &all);
  Json& value = *all[random() % all.size()];
  switch (random() % 4) {
    case 0: value = edges[random() % edges.size()]; break;
    case 1: value = *all[random() % all.size()]; break;
    default: change(value, random);
  }
  return put(json, data, most);
}

// One list, and then an item of the other.
extern "C" size_t LLVMFuzzerCustomCrossOver(const u8* one, size_t one_bytes, const u8* other, size_t other_bytes,
                                            u8* to, size_t most, unsigned seed) {
  Json list = json_in(one, one_bytes);
  const Json more = json_in(other, other_bytes);
  if (!list.is_array() || !more.is_array() || more.empty()) return 0;
  list.push_back(more[seed % more.size()]);
  return put(list, to, most);
}
