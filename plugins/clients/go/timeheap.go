// The priority queue in which the keeper, which renews a client's locks, orders them by time.

package leasehold

import (
	"container/heap"
	"slices"
	"time"
)

// timeHeap is a min-heap of guards, with the earliest time on top. Each guard contains its own
// entry, and the entry knows its index. So a released lock is removed at once, and quick cycles of
// acquire and release leave no outdated entries behind.
type timeHeap []*heapEntry

type heapEntry struct {
	guard *Guard
	at    time.Duration
	// index means something only while the entry is in its heap.
	index int
}

func (h timeHeap) has(e *heapEntry) bool { return e.index < len(h) && h[e.index] == e }

// put adds the entry, or moves it to another time.
func (h *timeHeap) put(e *heapEntry, at time.Duration) {
	h.remove(e)
	e.at = at
	heap.Push(h, e)
}

func (h *timeHeap) remove(e *heapEntry) {
	if h.has(e) {
		heap.Remove(h, e.index)
	}
}

// The remaining methods implement [heap.Interface].

func (h timeHeap) Len() int           { return len(h) }
func (h timeHeap) Less(i, j int) bool { return h[i].at < h[j].at }

func (h timeHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *timeHeap) Push(e any) {
	e.(*heapEntry).index = len(*h)
	*h = append(*h, e.(*heapEntry))
}

// Pop returns nil, because it is reached only through remove, which already has the entry.
func (h *timeHeap) Pop() any {
	*h = slices.Delete(*h, len(*h)-1, len(*h))
	return nil
}
