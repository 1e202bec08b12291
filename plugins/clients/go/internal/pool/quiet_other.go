//go:build !unix

package pool

import "net"

// isSocketQuiet cannot read without blocking here. A closed connection shows when it is used, and
// a stray answer by its correlation id.
func isSocketQuiet(net.Conn) bool { return true }
