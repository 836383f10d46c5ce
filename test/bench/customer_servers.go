package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// arrival describes a message received by a customer server.
type arrival struct {
	from               string    // sender
	to                 string    // first recipient
	data               []byte    // the message, if keepData is set; valid only during onMessage
	size               int       // bytes of the message, if it came by DATA
	encrypted          bool      // the session used STARTTLS
	serverIP, clientIP string    // IP addresses, without ports
	connectedAt        time.Time // when the connection was accepted
	firstByteAt        time.Time // when the connection's first command arrived
	doneAt             time.Time // when the end of the message had arrived, and any scan had ended
}

// customerServers simulates the mail servers of many customers. All advertise the same SMTP extensions and discard
// the mail that they receive.
type customerServers struct {
	extensions []string
	onMessage  func(arrival) // called for each message before the reply is sent
	keepData   atomic.Bool
	tlsConfig  atomic.Pointer[tls.Config]     // if set, the servers offer STARTTLS
	scanner    atomic.Pointer[contentScanner] // if set, each message is scanned before the reply
	listeners  []net.Listener
	wg         sync.WaitGroup
	sessions   sync.Pool // of *customerSession, for their buffers

	mu        sync.Mutex // guards the fields below
	conns     map[net.Conn]bool
	peakConns int
	closed    bool
}

// contentScanner simulates the time that a server's content filter takes.
type contentScanner struct {
	duration time.Duration // per message
	slots    chan struct{} // has an element for each running scan
}

func newContentScanner(duration time.Duration, concurrency int) *contentScanner {
	return &contentScanner{duration, make(chan struct{}, concurrency)}
}

// scan waits for a free slot, and occupies it for the duration of one scan.
func (c *contentScanner) scan() {
	c.slots <- struct{}{}
	time.Sleep(c.duration)
	<-c.slots
}

// startCustomerServers starts a customer server on each address.
func startCustomerServers(addrs []string, onMessage func(arrival), extensions ...string) (*customerServers, error) {
	cs := &customerServers{extensions: append(extensions, "8BITMIME"), onMessage: onMessage, conns: map[net.Conn]bool{}}
	for _, addr := range addrs {
		l, err := (&net.ListenConfig{KeepAlive: -1}).Listen(context.Background(), "tcp", addr) // saves four system calls per connection
		if err != nil {
			cs.stop()
			return nil, err
		}
		cs.listeners = append(cs.listeners, l)
		cs.wg.Go(func() { cs.serve(l) })
	}
	return cs, nil
}

func (cs *customerServers) serve(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		cs.mu.Lock()
		if cs.closed {
			c.Close()
		} else {
			cs.conns[c] = true
			cs.peakConns = max(cs.peakConns, len(cs.conns))
			cs.wg.Go(func() { cs.serveConn(c) })
		}
		cs.mu.Unlock()
	}
}

// peakConnections returns the highest number of simultaneous connections to all servers together.
func (cs *customerServers) peakConnections() int {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return cs.peakConns
}

func (cs *customerServers) stop() {
	for _, l := range cs.listeners {
		l.Close()
	}
	cs.mu.Lock()
	cs.closed = true
	for c := range cs.conns {
		c.Close()
	}
	cs.mu.Unlock()
	cs.wg.Wait()
}

// customerSession is one SMTP session of a customer server.
type customerSession struct {
	servers *customerServers
	conn    net.Conn
	r       *bufio.Reader
	w       *bufio.Writer
	current arrival
}

func (cs *customerServers) serveConn(c net.Conn) {
	defer func() {
		c.Close()
		cs.mu.Lock()
		delete(cs.conns, c)
		cs.mu.Unlock()
	}()
	s, ok := cs.sessions.Get().(*customerSession)
	if !ok {
		s = &customerSession{servers: cs, r: bufio.NewReaderSize(nil, 16<<10), w: bufio.NewWriter(nil)}
	}
	defer cs.sessions.Put(s)
	s.setConn(c)
	s.current = arrival{connectedAt: time.Now(), serverIP: hostOf(c.LocalAddr()), clientIP: hostOf(c.RemoteAddr())}
	s.reply("220 customer.example ESMTP")
	for {
		line, err := s.r.ReadString('\n')
		if s.current.firstByteAt.IsZero() {
			s.current.firstByteAt = time.Now()
		}
		if err != nil || !s.handleCommand(strings.TrimRight(line, "\r\n")) {
			s.w.Flush()
			return
		}
	}
}

func (s *customerSession) setConn(c net.Conn) {
	s.conn = c
	s.w.Reset(c)
	s.r.Reset(flushingReader{c, s.w})
}

func (s *customerSession) offersTLS() bool {
	return s.servers.tlsConfig.Load() != nil && !s.current.encrypted
}

func hostOf(a net.Addr) string {
	host, _, _ := strings.Cut(a.String(), ":")
	return host
}

// reply buffers a reply, so that the replies to pipelined commands are sent together.
func (s *customerSession) reply(text string) { s.w.WriteString(text + "\r\n") }

// flushingReader flushes pending replies before each read from the connection, that is, whenever the buffered input
// is used up. A server "MUST send all pending responses immediately whenever the local TCP input buffer is emptied"
// (RFC 2920 section 3.2). A server that waited for the rest of a message body instead would reply to a whole window
// at once, and leave the link idle for a round trip after each window.
type flushingReader struct {
	c net.Conn
	w *bufio.Writer
}

func (r flushingReader) Read(b []byte) (int, error) {
	if err := r.w.Flush(); err != nil {
		return 0, err
	}
	return r.c.Read(b)
}

// handleCommand handles one SMTP command and reports whether the session continues.
func (s *customerSession) handleCommand(line string) bool {
	verb, arg, _ := strings.Cut(line, " ")
	switch strings.ToUpper(verb) {
	case "EHLO":
		s.reply("250-customer.example\r\n250-" + strings.Join(s.servers.extensions, "\r\n250-"))
		if s.offersTLS() {
			s.reply("250-STARTTLS")
		}
		s.reply("250 ENHANCEDSTATUSCODES")
	case "STARTTLS":
		if !s.offersTLS() {
			return false
		}
		s.reply("220 2.0.0 go ahead")
		s.w.Flush() // after an error, the handshake fails
		s.setConn(tls.Server(s.conn, s.servers.tlsConfig.Load()))
		s.current.encrypted = true
	case "MAIL":
		s.current.from, s.current.to, s.current.data = between(arg, '<', '>'), "", s.current.data[:0]
		s.reply("250 2.1.0 ok")
	case "RCPT":
		if s.current.to == "" {
			s.current.to = between(arg, '<', '>')
		}
		s.reply("250 2.1.5 ok")
	case "DATA":
		s.reply("354 go ahead")
		if !s.readData() {
			return false
		}
		s.acceptMessage()
	case "BDAT":
		size, last, _ := strings.Cut(arg, " ")
		n, err := strconv.Atoi(size)
		if err != nil {
			return false
		}
		if s.readChunk(n) != nil {
			return false
		}
		if last == "" {
			s.reply("250 2.0.0 ok")
		} else {
			s.acceptMessage()
		}
	case "QUIT":
		s.reply("221 2.0.0 bye")
		return false
	default:
		s.reply("250 2.0.0 ok")
	}
	return true
}

// readChunk reads the n bytes of a BDAT command.
func (s *customerSession) readChunk(n int) error {
	if !s.servers.keepData.Load() {
		_, err := s.r.Discard(n)
		return err
	}
	start := len(s.current.data)
	s.current.data = slices.Grow(s.current.data, n)[:start+n]
	_, err := io.ReadFull(s.r, s.current.data[start:])
	return err
}

func (s *customerSession) acceptMessage() {
	if scanner := s.servers.scanner.Load(); scanner != nil {
		s.w.Flush() // earlier replies must not wait for this scan; after an error, the next read fails
		scanner.scan()
	}
	s.current.doneAt = time.Now()
	s.servers.onMessage(s.current)
	s.reply("250 2.0.0 kept")
}

// readData reads message data through the end-of-data marker. It returns false on a read error.
func (s *customerSession) readData() bool {
	keep := s.servers.keepData.Load()
	s.current.size = 0
	atLineStart := true // the previous read ended with a newline
	for {
		b, err := s.r.ReadSlice('\n')
		if err != nil && err != bufio.ErrBufferFull {
			return false
		}
		if atLineStart && string(b) == ".\r\n" {
			return true
		}
		s.current.size += len(b)
		if keep {
			if atLineStart {
				b = bytes.TrimPrefix(b, []byte(".")) // RFC 5321 section 4.5.2
			}
			s.current.data = append(s.current.data, b...)
		}
		atLineStart = err == nil
	}
}

// between returns the part of s between the delimiters left and right, or "" if either is missing.
func between(s string, left, right byte) string {
	i := strings.IndexByte(s, left)
	j := strings.IndexByte(s, right)
	if i < 0 || j < i {
		return ""
	}
	return s[i+1 : j]
}
