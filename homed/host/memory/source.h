// SPDX-License-Identifier: Apache-2.0
// The sending side of a move: reads a frozen process' mappings and pages from outside and streams them.
//
// Used for a program that leaves home (depart.cpp), for a guest that moves on to another node, and for one that goes
// home (guest_source.cpp): in each case `pid` is the process as this node's kernel knows it, and it does not run.
#pragma once

#include <functional>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "homed/host/store/files.h"
#include "homed/process/reasons.h"
#include "lib/base/error.h"
#include "lib/image/image.h"

namespace omig::host {

struct Mappings {
  std::vector<image::Vma> vmas;  // sorted, without the engine's range and [vsyscall]
  std::optional<Error> refusal;  // a mapping that cannot travel
  std::vector<MapsLine> lines;   // what they were made of
};

// `facts`: at home as why_stays found them. Of a guest: the advised ranges; its segments are known to `files`.
Mappings read_mappings(pid_t pid, FileCatalogue* files, const MemoryFacts& facts = {});
// The same, for a caller that has read the lines of /proc/PID/maps already.
Mappings mappings_from(pid_t pid, std::vector<MapsLine> lines, FileCatalogue* files, const MemoryFacts& facts);

// The file list as JSON and back.
nlohmann::json files_to_json(std::span<const image::File> files);
bool files_from_json(const nlohmann::json& json, std::vector<image::File>* files);
// A string in JSON cannot hold a path that is not UTF-8. Those travel again, as pairs of an index and a list of bytes.
nlohmann::json exact_paths_to_json(std::span<const image::File> files);
void take_exact_paths(const nlohmann::json& json, std::span<image::File> files);

// Header, vmas, threads and pending signals in one piece; the file list travelled before. `trailer` follows them.
bool send_image(Conversation& to, const image::Image& image, std::string_view trailer = {});
// false: malformed or the link broke. Bounds every count before it allocates.
bool receive_image(ByteSource& from, image::Image* image);

// SHA-256 of this process' vdso, and the CPU's feature words as /proc/cpuinfo names them. Each is worked out once.
const std::string& vdso_id();  // of its notes: the same for all processors
const std::string& vdso_sha256();
bool is_instruction_set(std::string_view cpu_flag);  // and not what only the kernel uses, or what tells of the machine

}  // namespace omig::host
