/* bcryptprimitives.dll, which the wheel of cryptography imports and Wine 8.0 lacks. */
#include <stddef.h>

unsigned char SystemFunction036(void *buffer, unsigned long length); /* RtlGenRandom */

__declspec(dllexport) int ProcessPrng(void *buffer, size_t length) {
    return SystemFunction036(buffer, (unsigned long)length);
}
