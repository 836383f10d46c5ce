package delivery

import (
	"context"
	"fmt"
	"iter"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/session"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/test/measure"
	"bsmtpd/test/tier"
)

// workCounts counts the operations of a fixture's scheduler and commands.
type workCounts struct{ gets, scans, writtenBytes, lookups, sends atomic.Int64 }

type countingReader struct {
	kv.Reader
	counts *workCounts
}

func (r countingReader) Get(key []byte) ([]byte, error) {
	r.counts.gets.Add(1)
	return r.Reader.Get(key)
}

func (r countingReader) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	r.counts.scans.Add(1)
	return r.Reader.Scan(lower, upper, err)
}

type countingTx struct {
	countingReader
	tx kv.Tx
}

func (t countingTx) Set(key, value []byte) error {
	t.counts.writtenBytes.Add(int64(len(key) + len(value)))
	return t.tx.Set(key, value)
}

func (t countingTx) Delete(key []byte) error {
	t.counts.writtenBytes.Add(int64(len(key)))
	return t.tx.Delete(key)
}

type countingDirectory struct {
	session.Directory
	counts *workCounts
}

func (d countingDirectory) Account(login mail.Login) (*directory.Account, error) {
	d.counts.lookups.Add(1)
	return d.Directory.Account(login)
}

func (d countingDirectory) Lookup(addr mail.Address) (directory.Destination, error) {
	d.counts.lookups.Add(1)
	return d.Directory.Lookup(addr)
}

func (d countingDirectory) DomainNames(login mail.Login, limit int) ([]mail.Domain, error) {
	d.counts.scans.Add(1)
	return d.Directory.DomainNames(login, limit)
}

type countingNet struct {
	host.Net
	counts *workCounts
}

func (n countingNet) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	c, err := n.Net.Dial(ctx, network, local, address)
	if err != nil {
		return nil, err
	}
	return countingConn{c, n.counts}, nil
}

type countingConn struct {
	net.Conn
	counts *workCounts
}

func (c countingConn) Write(p []byte) (int, error) {
	c.counts.sends.Add(1)
	return c.Conn.Write(p)
}

// The budgets are for the login of an offline customer with one 4 KiB message. Goroutines and allocations include the
// simulated network and server.
func TestLoginStaysWithinItsBudgets(t *testing.T) {
	tier.NoRace(t)
	measure.OneProcessor(t)
	synctest.Test(t, func(t *testing.T) {
		f := newBareFixture(t)
		deps := f.deps("n1", f.reg)
		deps.Spool = f
		deps.Cache = session.NewCache(func() uint64 { return 1 })
		deps.Directory = countingDirectory{deps.Directory, &f.work}
		deps.Host.Net = countingNet{deps.Host.Net, &f.work}
		f.scheduler = New(f.config(), deps)
		f.start()
		defer f.close()

		const customers = 100
		for i := range customers {
			login := fmt.Sprint("c", i)
			f.dir.putAccount(mail.Login(login), directory.Account{Addresses: addrs("192.0.2.10")})
			f.enqueueFor(login, strings.Repeat(strings.Repeat("x", 62)+"\r\n", 64))
			synctest.Wait()
		}
		server := f.serve(customerAddr, &fakeMX{extensions: extensionsExcept("CHUNKING")})
		budgets := []struct {
			name  string
			count func() int64
			limit int64
		}{
			{"replicated commands", func() int64 { return int64(f.commits.Load()) }, 3},
			{"records read", f.work.gets.Load, 14},
			{"scans", f.work.scans.Load, 1},
			{"bytes written to the store", f.work.writtenBytes.Load, 680},
			{"directory lookups", f.work.lookups.Load, 3},
			{"writes to the connection", f.work.sends.Load, 5},
		}
		var before []int64
		for _, b := range budgets {
			before = append(before, b.count())
		}
		const batches, batchSize = 4, customers / 4 // the first batch fills the buffer pools
		next := 0
		cost := measure.Warm(t, batches-1, func() {
			for range batchSize {
				f.login(fmt.Sprint("c", next))
				f.advance(300 * time.Millisecond)
				next++
			}
		}).Per(batchSize)
		measure.AtMost(t, "goroutines per login", cost.Goroutines, 5)
		measure.AtMost(t, "allocations per login", cost.Allocations, 720)
		measure.AtMost(t, "allocated bytes per login", cost.Bytes, 88<<10)
		for i, b := range budgets {
			measure.AtMost(t, b.name+" per login", (b.count()-before[i])/customers, b.limit)
		}
		if n := len(server.received()); n != customers {
			t.Errorf("%d messages arrived", n)
		}
	})
}
