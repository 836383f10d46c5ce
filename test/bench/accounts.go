package main

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// populatedServer is a bsmtpd with many accounts. Each account has its own domain and a route to one of a set of
// customer servers.
type populatedServer struct {
	*bsmtpd
	accounts int
}

func accountLogin(i int) string   { return fmt.Sprintf("c%06d", i) }
func accountAddress(i int) string { return "info@" + string(accountDomain(i)) }

func accountDomain(i int) mail.Domain { return mail.Domain(accountLogin(i) + ".example") }

// accountIndex is the inverse of accountAddress. It returns false if address does not belong to a generated
// account.
func accountIndex(address string) (int, bool) {
	_, domain, _ := strings.Cut(address, "@c")
	n, err := strconv.Atoi(strings.TrimSuffix(domain, ".example"))
	return n, err == nil
}

// importAccounts creates the accounts with a CSV import. route returns the server address of account i.
func (s *populatedServer) importAccounts(ctx context.Context, route func(i int) string) error {
	r, w := io.Pipe()
	go func() {
		fmt.Fprintln(w, "login,quota,route,domains")
		for i := range s.accounts {
			if _, err := fmt.Fprintf(w, "%s,1GiB,%s,%s.example\n", accountLogin(i), route(i), accountLogin(i)); err != nil {
				return
			}
		}
		w.Close()
	}()
	p, err := s.api.ImportAccounts(ctx, r, "csv", "", false, func(wire.Progress) {})
	r.Close()
	if err != nil {
		return err
	}
	if p.Created != int64(s.accounts) {
		return fmt.Errorf("created %d accounts, want %d: %s", p.Created, s.accounts, strings.Join(p.Errors, "; "))
	}
	return nil
}

// waitAllFailing waits until delivery has failed for every account and no delivery session is running.
func (s *populatedServer) waitAllFailing(ctx context.Context) error {
	return waitUntil(ctx, time.Second, "every queue has a failed delivery attempt", func() (bool, error) {
		status, err := s.api.Status(ctx)
		return status.Failing == int64(s.accounts) && status.Active == 0, err
	})
}

// startWithQueuedMail starts s, imports its accounts and queues one 4 KiB message for each. The customers' servers
// must be down.
func (b *bench) startWithQueuedMail(ctx context.Context, s *populatedServer, settings map[string]any, route func(i int) string) error {
	if err := s.start(ctx, serverConfig{hold: true, settings: settings}); err != nil {
		return err
	}
	if err := s.importAccounts(ctx, route); err != nil {
		return err
	}
	return b.queueOnePerAccount(ctx, s, []string{s.smtp})
}

// queueOnePerAccount sends one message to each account through the SMTP listeners at addrs, and waits until
// delivery has failed for every account.
func (b *bench) queueOnePerAccount(ctx context.Context, s *populatedServer, addrs []string) error {
	f := bulkSender{addrs: addrs, connections: 64, size: 4096, to: accountAddress}
	cpuBefore, _ := s.group().cpu() // only for the log
	start := time.Now()
	if err := f.send(ctx, 0, s.accounts, nil); err != nil {
		return err
	}
	if err := s.waitAllFailing(ctx); err != nil {
		return err
	}
	cpuAfter, _ := s.group().cpu()
	b.logf("    queued mail for %d accounts in %s, with %.1f s of CPU time", s.accounts, time.Since(start).Round(time.Second), (cpuAfter - cpuBefore).Seconds())
	return nil
}

// customerAddrs returns loopback addresses for n customer servers, all with the same unused port.
func customerAddrs(n int) ([]string, error) {
	free, err := freeAddr()
	if err != nil {
		return nil, err
	}
	_, port, _ := strings.Cut(free, ":")
	out := make([]string, n)
	for i := range out {
		out[i] = fmt.Sprintf("127.1.%d.%d:%s", i/250, 1+i%250, port)
	}
	return out, nil
}
