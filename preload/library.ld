/* SPDX-License-Identifier: Apache-2.0
 * The engine's pages come last, so that the library's own code and constants lie together and take fewer page faults.
 * The loader would take another for the note behind them, which only lists the instructions that are used.
 */
SECTIONS { .omig_engine : { *(.omig_engine) } /DISCARD/ : { *(.note.gnu.property) } } INSERT AFTER .eh_frame;
