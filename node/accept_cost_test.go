package node

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/test/measure"
	testtier "bsmtpd/test/tier"
)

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
	measure.OneProcessor(t)
	n, add := startNode(t, "office@jansen.example")
	add(directory.Account{Login: "jansen", Quota: 1 << 30})
	addDomains(t, n, directory.Domain{Name: "jansen.example", Login: "jansen", Kind: directory.KindCatchAll})
	send := dialMX(t, n)
	for _, tc := range []struct {
		size, allocations, extraBytes int64
		syscallSlack                  int64 // bytes of commands, replies, log records and padding
	}{
		{4 << 10, 380, 28 << 10, 2 << 10},
		{64 << 10, 380, 48 << 10, 16 << 10},
		{1 << 20, 1200, 256 << 10, 32 << 10},
	} {
		line := strings.Repeat("x", 62) + "\r\n"
		message := "Message-ID: <1@client.example>\r\nSubject: cost\r\n\r\n" + strings.Repeat(line, int(tc.size)/len(line))
		commands := bytes.SplitAfterN([]byte("MAIL FROM:<a@client.example>\r\nRCPT TO:<info@jansen.example>\r\nDATA\r\n"+message+".\r\n"), []byte("\n"), 4)
		got := measure.Warm(t, 20, func() {
			for _, c := range commands {
				send(c)
			}
		})
		name := fmt.Sprintf("%d KiB: ", tc.size>>10)
		measure.AtMost(t, name+"allocations", got.Allocations, tc.allocations)
		measure.AtMost(t, name+"allocated bytes", got.Bytes, tc.size+tc.extraBytes)
		measure.AtMost(t, name+"bytes read", got.BytesRead, tc.size+tc.syscallSlack)
		measure.AtMost(t, name+"bytes written", got.BytesWritten, 2*tc.size+tc.syscallSlack) // the client writes too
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
