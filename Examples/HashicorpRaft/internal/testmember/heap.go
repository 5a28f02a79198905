package main

// #include <malloc.h>
import "C"

import (
	"fmt"
	"net/http"
)

// serveCHeap responds with the bytes that malloc has taken from the system. Holdfast, LMDB and zstd allocate there,
// whereas the engine and the store use Go's heap.
func serveCHeap(w http.ResponseWriter, _ *http.Request) {
	info := C.mallinfo2()
	fmt.Fprint(w, info.arena+info.hblkhd)
}
