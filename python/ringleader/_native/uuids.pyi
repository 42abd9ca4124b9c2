import numpy as np
from numpy.typing import NDArray

from ringleader._native.keys import Column

def convert(
    column: Column, skipped: NDArray[np.uint8] | None, out: NDArray[np.uint8], is_text: bool = False
) -> int: ...
