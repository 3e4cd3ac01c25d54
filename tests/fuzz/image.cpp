// SPDX-License-Identifier: Apache-2.0
// The image stream of a process that arrives. What receive_image accepts is used without another look: it must be sane.
#include "homed/host/memory/page_batch.h"
#include "homed/host/memory/pages.h"
#include "homed/host/memory/source.h"
#include "lib/image/layout.h"
#include "tests/fuzz/fuzz.h"

namespace {

const omig::fuzz::Goals goals{"image", "pins", "signals", "pages", "end of pages"};

// Most of an image is registers that nobody looks into. So the input has of each read only the beginning, behind its
// length in two bytes; the rest is zeros.
class Abridged final : public omig::ByteSource {
 public:
  explicit Abridged(omig::fuzz::Bytes input) : input_(input) {}
  bool read(void* to, size_t bytes, omig::milliseconds) override {
    if (input_.empty()) return false;
    memset(to, 0, bytes);
    return input_.take(to, std::min<size_t>(bytes, input_.take<omig::u16>()));
  }

 private:
  omig::fuzz::Bytes input_;
};

void check(const std::vector<omig::image::Vma>& vmas, size_t files) {
  omig::u64 end = 0;
  for (const auto& v : vmas) {
    CLAIM(v.start >= end && v.start < v.end && (v.start | v.end) % omig::kPageSize == 0);
    CLAIM(v.kind != omig::image::VmaKind::file || (v.file >= 0 && static_cast<size_t>(v.file) < files));
    end = v.end;
  }
}

// The pages that follow it, however the network cuts them up: the same bytes come to the same places.
omig::u64 digest_of_runs(std::span<const omig::u8> stream, size_t at_once) {
  using namespace omig;
  const host::ReadSome read_some = [&](void* to, size_t most) {
    const size_t count = std::min({most, at_once, stream.size()});
    std::copy_n(stream.begin(), count, static_cast<u8*>(to));
    stream = stream.subspan(count);
    return count;
  };
  u64 digest = 0;
  const host::PlaceRun place = [&](u64 kind, u64 address, std::span<const u8> bytes) {
    CLAIM(address + bytes.size() <= 1ull << 48);
    goals.reached("pages");
    for (const u8 byte : bytes) digest = digest * 31 + kind + address++ + byte;
    return true;
  };
  host::Ranges ranges;
  goals.reached("end of pages", host::receive_runs(read_some, place, &ranges, &ranges, kPageSize));
  for (const host::Range& r : ranges) CLAIM((r.lower() | r.upper()) % kPageSize == 0);
  return digest + ranges.size();
}

}  // namespace

int LLVMFuzzerTestOneInput(const omig::u8* data, size_t bytes) {
  using namespace omig;
  CLAIM(digest_of_runs({data, bytes}, bytes) == digest_of_runs({data, bytes}, bytes % 61 + 1));
  static host::BatchDecoder decoder;
  if (const auto pages = decoder.decode({data, bytes}))
    CLAIM(pages->bytes.size() == wire::bytes_in(pages->runs.data(), static_cast<u32>(pages->runs.size())));
  Abridged peer({data, bytes});
  image::Image image;
  image.files.resize(2);
  if (!host::receive_image(peer, &image)) return 0;
  goals.reached("image");
  goals.reached("pins", !image.pins.empty());
  goals.reached("signals", !image.pending.empty());
  CLAIM(!image.threads.empty());
  check(image.vmas, image.files.size());
  check(image.home_vmas, image.files.size());
  for (const image::Pending& p : image.pending) {
    i32 signal = 0;
    memcpy(&signal, p.siginfo, sizeof signal);
    CLAIM(signal >= 1 && signal <= 64);
  }
  image::plan_layout(image.home_vmas, image.vmas);
  return 0;
}
