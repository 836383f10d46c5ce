package node

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	testtier "bsmtpd/test/tier"
)

// cost is the work that this process has done. It does not depend on the speed of the machine.
type cost struct {
	allocations, allocatedBytes int64
	readBytes, writtenBytes     int64 // copied by system calls; 0 except on Linux
}

func currentCost() (c cost) {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	c.allocations, c.allocatedBytes = int64(m.Mallocs), int64(m.TotalAlloc)
	counters, _ := os.ReadFile("/proc/self/io")
	fmt.Sscanf(string(counters), "rchar: %d\nwchar: %d", &c.readBytes, &c.writtenBytes)
	return c
}

// costOf returns the cost of one call of f. It takes the minimum of many calls, which leaves out background work and
// the filling of caches and buffer pools.
func costOf(f func()) (least cost) {
	for i := range 20 {
		before := currentCost()
		f()
		after := currentCost()
		c := cost{after.allocations - before.allocations, after.allocatedBytes - before.allocatedBytes,
			after.readBytes - before.readBytes, after.writtenBytes - before.writtenBytes}
		if i == 0 {
			least = c
		}
		least = cost{min(least.allocations, c.allocations), min(least.allocatedBytes, c.allocatedBytes),
			min(least.readBytes, c.readBytes), min(least.writtenBytes, c.writtenBytes)}
	}
	return least
}

// dialMX returns a function that sends an SMTP command and requires a positive reply, without allocating.
func dialMX(t *testing.T, n *Node) (send func(data []byte)) {
	conn, err := net.Dial("tcp", n.ListenAddrs()["smtpd.listen"][0])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	replies := bufio.NewReader(conn)
	send = func(data []byte) {
		conn.Write(data)
		for last := false; !last; {
			line, err := replies.ReadSlice('\n')
			if err != nil || line[0] > '3' {
				t.Fatalf("%.40q: reply %q, error %v", data, line, err)
			}
			last = line[3] == ' '
		}
	}
	send(nil)
	send([]byte("EHLO client.example\r\n"))
	return send
}

// A message is read from the socket once, allocated once (as its Raft log entry), and written to disk once. Each
// message here is a batch of its own, so the limits include the cost that a busy node shares among many.
//
// In memory it is copied four times: out of the kernel, into one buffer for the filter, into the single slice that Raft
// takes, and into aligned memory for direct I/O.
func TestCostOfAcceptingAMessage(t *testing.T) {
	testtier.NoRace(t) // the race detector allocates, and makes sync.Pool drop buffers
	n, add := startNode(t, "office@jansen.example")
	add(directory.Account{Login: "jansen", Quota: 1 << 30})
	addDomains(t, n, directory.Domain{Name: "jansen.example", Login: "jansen", Kind: directory.KindCatchAll})
	send := dialMX(t, n)
	for _, tc := range []struct{ size, allocations, extraBytes int64 }{
		{4 << 10, 380, 32 << 10},
		{64 << 10, 380, 48 << 10},
		{1 << 20, 1200, 256 << 10},
	} {
		line := strings.Repeat("x", 62) + "\r\n"
		message := "Message-ID: <1@client.example>\r\nSubject: cost\r\n\r\n" + strings.Repeat(line, int(tc.size)/len(line))
		commands := bytes.SplitAfterN([]byte("MAIL FROM:<a@client.example>\r\nRCPT TO:<info@jansen.example>\r\nDATA\r\n"+message+".\r\n"), []byte("\n"), 4)
		got := costOf(func() {
			for _, c := range commands {
				send(c)
			}
		})
		const syscallSlack = 32 << 10                                                                            // commands, replies, and the padding of the log
		limit := cost{tc.allocations, tc.size + tc.extraBytes, tc.size + syscallSlack, 2*tc.size + syscallSlack} // the client writes too
		if got.allocations > limit.allocations || got.allocatedBytes > limit.allocatedBytes || got.readBytes > limit.readBytes || got.writtenBytes > limit.writtenBytes {
			t.Errorf("a message of %d bytes exceeds the limit of %+v", tc.size, limit)
		}
		t.Logf("a message of %d bytes costs %+v", tc.size, got)
	}
}

// lendingReader is an intake.Lender that counts the bytes that are copied out of it.
type lendingReader struct {
	rest          *bytes.Buffer
	all           *bytes.Reader
	copied, loans int
}

func (r *lendingReader) Read(p []byte) (int, error) {
	n, err := r.rest.Read(p)
	r.copied += n
	return n, err
}

func (r *lendingReader) ReadAt(p []byte, off int64) (int, error) {
	n, err := r.all.ReadAt(p, off)
	r.copied += n
	return n, err
}

func (r *lendingReader) Lend(n int) ([][]byte, func(), error) {
	r.loans++
	return [][]byte{r.rest.Next(n / 2), r.rest.Next(n - n/2)}, func() { r.loans-- }, nil
}

func TestAMessageInMemoryGoesStraightIntoItsLogEntry(t *testing.T) {
	f := newHoldFixture(t)
	for _, size := range []int{100, spool.ChunkBytes, 2*spool.ChunkBytes + 1} {
		message := []byte(invoice)
		for i := 0; len(message) < size; i++ {
			message = fmt.Appendf(message, "%d\r\n", i)
		}
		message = message[:size]
		r := &lendingReader{rest: bytes.NewBuffer(message), all: bytes.NewReader(message)}
		out, err := f.StoreMessage(t.Context(), intake.Message{Mail: arrivalFor("account/jansen", string(message))}, r)
		f.check(err)
		if r.copied != 0 || r.loans != 0 {
			t.Errorf("%d bytes: %d were copied to a buffer, and %d borrowed buffers were not released", size, r.copied, r.loans)
		}
		stored, _, err := f.Spool().Message("account/jansen", out.ID)
		f.check(err)
		body, err := f.Spool().Open(&stored)
		f.check(err)
		got, err := io.ReadAll(body)
		if f.check(errors.Join(err, body.Close())); !bytes.Equal(got, message) {
			t.Errorf("%d bytes: the stored message differs", size)
		}
	}
}
