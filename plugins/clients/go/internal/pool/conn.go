package pool

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"time"
)

// MaxAnswerBytes limits an answer with its headers. The largest real one, a full batch of
// problems, is far smaller.
const MaxAnswerBytes = 4 << 20

// conn is a connection, which carries one request at a time.
type conn struct {
	socket net.Conn
	// stream is the socket, or TLS on top of it.
	stream net.Conn
	limit  io.LimitedReader
	reader *bufio.Reader
	writer *bufio.Writer

	generation int
	idleTimer  *time.Timer
}

func newConn(socket, stream net.Conn) *conn {
	c := &conn{socket: socket, stream: stream, writer: bufio.NewWriter(stream)}
	c.limit = io.LimitedReader{R: stream, N: MaxAnswerBytes}
	c.reader = bufio.NewReader(&c.limit)
	return c
}

// close sends no TLS alert, because a write to a dead peer could block.
func (c *conn) close() { _ = c.socket.Close() }

// exchange returns once the head of the answer has been read.
func (c *conn) exchange(
	request *http.Request, write func(*http.Request, io.Writer) error,
) (*http.Response, error) {
	c.limit.N = MaxAnswerBytes
	writeErr := write(request, c.writer)
	// The writer keeps the connection's error, so an error that it lacks is the request's own.
	flushErr := c.writer.Flush()
	if writeErr != nil && flushErr == nil {
		return nil, writeErr
	}
	// A server that has hung up early may have said why, with a 413 or a TLS alert.
	for {
		response, err := http.ReadResponse(c.reader, request)
		if err != nil {
			return nil, err
		}
		if response.StatusCode >= http.StatusOK {
			response.Close = response.Close || flushErr != nil
			return response, nil
		}
	}
}

// isQuiet reports whether an idle connection is open and has nothing to read. Whatever has come
// unasked would pass for the answer to the next request.
func (c *conn) isQuiet() bool {
	if c.reader.Buffered() > 0 || (c.stream != c.socket && !c.isTLSBufferEmpty()) {
		return false
	}
	return isSocketQuiet(c.socket)
}

// isTLSBufferEmpty reads with a deadline in the past, which yields only what is buffered.
func (c *conn) isTLSBufferEmpty() bool {
	if err := c.stream.SetReadDeadline(time.Unix(1, 0)); err != nil {
		return false
	}
	_, err := c.reader.Peek(1)
	return errors.Is(err, os.ErrDeadlineExceeded) && c.stream.SetReadDeadline(time.Time{}) == nil
}

// body is the body of an answer. Closing it hands the connection back.
type body struct {
	reader     io.Reader
	keepsAlive bool
	isComplete bool
	// finish is nil once the body is closed.
	finish func(isReusable bool)
}

func (b *body) Read(buffer []byte) (int, error) {
	n, err := b.reader.Read(buffer)
	b.isComplete = err == io.EOF
	return n, err
}

func (b *body) Close() error {
	if b.finish != nil {
		b.finish(b.isComplete && b.keepsAlive)
		b.finish = nil
	}
	return nil
}
