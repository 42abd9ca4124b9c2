/* The two forms of a UUID (RFC 9562): 16 bytes, and 36 characters with hyphens. */
#ifndef RL_UUIDS_H
#define RL_UUIDS_H

#include "hash.h"

#define RL_UUID_BYTES 16
#define RL_UUID_CHARACTERS 36

/* Write each UUID to out[], as 16 bytes or as 36 characters in lower case. A span has hexadecimal
 * digits of either case, with all four hyphens or with none, or 16 bytes unless it is `from_text`.
 * Spans whose flag in skipped[] (or NULL) is set give the nil UUID. Returns `count`, or the first
 * span that is no UUID. */
size_t rl_uuids_convert(const rl_span *spans, const uint8_t *skipped, size_t count, int from_text,
                        int as_text, uint8_t *out);

#endif
