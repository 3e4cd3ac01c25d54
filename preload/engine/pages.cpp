// SPDX-License-Identifier: Apache-2.0
// Pages that come home while their guest still runs (lib/wire/pages.h).
#include "preload/engine/pages.h"

#include <lz4.h>

#if !__STDC_HOSTED__
// LZ4's object refers to these for its streams, which the engine does not use.
extern "C" {
[[gnu::visibility("hidden")]] void* malloc(unsigned long bytes);
[[gnu::visibility("hidden")]] void* calloc(unsigned long count, unsigned long bytes);
[[gnu::visibility("hidden")]] void free(void* memory);
}
void* malloc(unsigned long /*bytes*/) { return nullptr; }
void* calloc(unsigned long /*count*/, unsigned long /*bytes*/) { return nullptr; }
void free(void* /*memory*/) {}
#endif

namespace omig::engine {
namespace {

constexpr u64 kDontNeed = 4;
constexpr u64 kPopulateWrite = 23;

// An address that the kernel finds bad must not kill the deputy, so the kernel places the bytes.
long write_compressed(SlotBlock& b, const wire::PagesHead& head, const wire::PageRun* runs, u64 bytes) {
  if (ensure_scratch(b, 2 * wire::kBatchBytes) != 0) {
    b.write_error = -ENOMEM;
    return drain(b, head.compressed_bytes);
  }
  char* const plain = reinterpret_cast<char*>(b.scratch);
  char* const block = plain + wire::kBatchBytes;
  if (const long ret = recv_exact(b, block, head.compressed_bytes); ret != 0) return ret;
  const int size = static_cast<int>(bytes);
  if (LZ4_decompress_safe(block, plain, static_cast<int>(head.compressed_bytes), size) != size) return -EPROTO;
  const Vector local{plain, bytes};
  const long done = sys(__NR_process_vm_writev, sys(__NR_gettid), addr(&local), 1, addr(runs), head.runs, 0);
  if (done != size && b.write_error == 0) b.write_error = failed(done) ? static_cast<i32>(done) : -EFAULT;
  return 0;
}

// A page that is not resident may be in swap. It is discarded, so that it is as absent as its digest says.
long digest(const wire::DigestRequest& request, u8* resident, wire::PageDigest* digests) {
  const u64 pages = request.pages.bytes / kPageSize;
  if (const long ret = sys(__NR_mincore, request.pages.address, request.pages.bytes, addr(resident)); failed(ret))
    return ret;
  memset(static_cast<void*>(digests), 0, pages * sizeof *digests);
  for (u64 first = 0, end = 0; first < pages; first = end) {
    const bool is_there = (resident[first] & 1) != 0;
    while (end < pages && ((resident[end] & 1) != 0) == is_there) ++end;
    const wire::PageRun run{request.pages.address + first * kPageSize, (end - first) * kPageSize};
    if (const long ret = sys(__NR_madvise, run.address, run.bytes, is_there ? kPopulateWrite : kDontNeed); failed(ret))
      return ret;
    if (is_there) dirty_and_digest(request.key, run, digests + first);
  }
  return 0;
}

}  // namespace

long serve_write_pages(SlotBlock& b, const wire::Frame& frame) {
  wire::PagesHead head;
  wire::PageRun runs[wire::kBatchPages];
  if (frame.bytes < sizeof head) return -EPROTO;
  if (const long ret = recv_exact(b, &head, sizeof head); ret != 0) return ret;
  if (head.runs == 0) {
    const i32 error = b.write_error;
    b.write_error = 0;
    trim_scratch(b, kLeftMapped);
    return frame.bytes == sizeof head ? send_reply(b, frame.seq, error) : -EPROTO;
  }
  if (head.runs > wire::kBatchPages || head.compressed_bytes > wire::kBatchBytes) return -EPROTO;
  if (const long ret = recv_exact(b, runs, head.runs * sizeof *runs); ret != 0) return ret;
  const u64 bytes = wire::bytes_in(runs, head.runs);
  const u64 following = head.compressed_bytes != 0 ? head.compressed_bytes : bytes;
  if (bytes == 0 || frame.bytes != sizeof head + head.runs * sizeof *runs + following) return -EPROTO;
  __atomic_store_n(&state().image_is_whole, 0, __ATOMIC_SEQ_CST);
  if (head.compressed_bytes != 0) return write_compressed(b, head, runs, bytes);
  for (u32 i = 0; i < head.runs; ++i)
    if (const long ret = recv_into_memory(b, runs[i].address, runs[i].bytes); ret != 0) return ret;
  return 0;
}

long serve_digest_pages(SlotBlock& b, const wire::Frame& frame) {
  wire::DigestRequest request;
  if (frame.bytes != sizeof request) return -EPROTO;
  if (const long ret = recv_exact(b, &request, sizeof request); ret != 0) return ret;
  if ((request.pages.address | request.pages.bytes) % kPageSize != 0 || request.pages.bytes > wire::kMostDigestedBytes)
    return -EPROTO;
  if (seals_of(b).in.cipher != wire::Cipher::aes128_gcm) return send_reply(b, frame.seq, -ENOSYS);
  const u64 pages = request.pages.bytes / kPageSize;
  const auto bytes = static_cast<u32>(pages * sizeof(wire::PageDigest));
  if (const long ret = ensure_scratch(b, bytes + pages); ret != 0) return send_reply(b, frame.seq, ret);
  __atomic_store_n(&state().image_is_whole, 0, __ATOMIC_SEQ_CST);
  auto* const digests = reinterpret_cast<wire::PageDigest*>(b.scratch);
  if (const long ret = digest(request, reinterpret_cast<u8*>(b.scratch + bytes), digests); ret != 0)
    return send_reply(b, frame.seq, ret);
  struct {
    wire::Frame frame;
    wire::Reply reply;
  } head{{wire::Type::reply, static_cast<u32>(sizeof(wire::Reply) + bytes), frame.seq}, {0, bytes}};
  Vector parts[] = {{&head, sizeof head}, {digests, bytes}};
  return send_all(b, parts, 2);
}

}  // namespace omig::engine
