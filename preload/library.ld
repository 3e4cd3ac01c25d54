/* SPDX-License-Identifier: Apache-2.0
 * The engine's pages come last, so that the library's own code and constants lie together and take fewer page faults.
 */
SECTIONS { .omig_engine : { *(.omig_engine) } } INSERT AFTER .eh_frame;
