package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/test/harness"
)

// The client and sender from which every message appears to come.
const (
	clientIP       = "127.0.0.1"
	heloName       = "mx.sender.example"
	envelopeSender = "sender@sender.example"
)

// servers runs a resolver, Rspamd and instances of bsmtpd.
type servers struct {
	dir       string
	resolver  net.PacketConn
	processes []*harness.Process
}

// prepare creates the directory, and starts a resolver that fails every query.
func (s *servers) prepare() (err error) {
	if s.dir, err = os.MkdirTemp("", "accuracy-"); err != nil {
		return err
	}
	if s.resolver, err = net.ListenPacket("udp", "127.0.0.1:0"); err != nil {
		return err
	}
	go dns.ActivateAndServe(nil, s.resolver, dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		w.WriteMsg(new(dns.Msg).SetRcode(q, dns.RcodeServerFailure))
	}))
	return nil
}

// start starts all servers and returns the filters to compare. The caller must call stop, even after an error.
func (s *servers) start(ctx context.Context, binary string) (filters []spamFilter, err error) {
	if err := s.prepare(); err != nil {
		return nil, err
	}
	socket := s.dir + "/rspamd.sock"
	rspamd, err := s.startRspamd(socket)
	if err != nil {
		return nil, err
	}
	alone, err := s.startBsmtpd(ctx, binary, "alone", "")
	if err != nil {
		return nil, err
	}
	combined, err := s.startBsmtpd(ctx, binary, "combined", socket)
	return []spamFilter{{"bsmtpd", alone.check}, {"Rspamd", rspamd.check}, {"bsmtpd with Rspamd", combined.check}}, err
}

func (s *servers) stop() {
	for _, p := range slices.Backward(s.processes) {
		p.Stop(harness.Timeout)
	}
	if s.resolver != nil {
		s.resolver.Close()
	}
	os.RemoveAll(s.dir)
}

func (s *servers) startProcess(argv ...string) (*harness.Process, error) {
	p, err := harness.Start(argv)
	if err == nil {
		s.processes = append(s.processes, p)
	}
	return p, err
}

// rspamdClient asks Rspamd directly. It passes no sender or recipient, because invented ones would count as forged.
type rspamdClient struct{ http.Client }

func (s *servers) startRspamd(socket string) (*rspamdClient, error) {
	binary, err := exec.LookPath("rspamd")
	if err != nil {
		return nil, fmt.Errorf("%w; install the package rspamd", err)
	}
	// Compiling the patterns for Hyperscan would take longer than it saves.
	options := fmt.Sprintf("disable_hyperscan = true; dns { nameserver = [%q]; retransmits = 1; }", s.resolver.LocalAddr())
	argv, err := harness.Rspamd{CacheDir: s.dir + "/rspamd/cache", ScanAddr: socket, Files: map[string]string{"override.d/options.inc": options}}.Write(s.dir+"/rspamd", binary)
	if err != nil {
		return nil, err
	}
	p, err := s.startProcess(argv...)
	if err != nil {
		return nil, err
	}
	c := &rspamdClient{http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}}}
	return c, harness.PollFor(4*harness.Timeout, func() error {
		resp, err := c.Get("http://rspamd/ping")
		if err != nil {
			return fmt.Errorf("rspamd does not answer: %w\n%s", err, p.Log.Tail(10))
		}
		return resp.Body.Close()
	})
}

func (c *rspamdClient) check(ctx context.Context, msg []byte) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://rspamd/checkv2", bytes.NewReader(msg))
	if err != nil {
		return "", err
	}
	req.Header.Set("IP", clientIP)
	resp, err := c.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	var result struct{ Action, Error string }
	if err := json.NewDecoder(resp.Body).Decode(&result); err != nil {
		return "", err
	}
	switch result.Action {
	case "no action", "greylist":
		return "accept", nil
	case "add header", "rewrite subject":
		return "tag", nil
	case "reject":
		return "reject", nil
	}
	return "", fmt.Errorf("unexpected result %+v", result)
}

// instance is a running bsmtpd.
type instance struct {
	binary, dataDir string
	process         *harness.Process
	api             *client.Client
}

// startInstance starts a server without greylisting and callouts, in the subdirectory name.
func (s *servers) startInstance(binary, name string, settings harness.Settings) (*instance, error) {
	dataDir := s.dir + "/" + name
	resolvers := []string{s.resolver.LocalAddr().String()}
	err := harness.Isolated().With(harness.Settings{"node.data_dir": dataDir, "filter.lookups.resolver": resolvers, "delivery.resolver": resolvers,
		"filter.defaults": []string{"greylist=off", "recipients=off"}}).With(settings).Write(dataDir + ".yaml")
	if err != nil {
		return nil, err
	}
	p, err := s.startProcess(binary, "serve", "--config", dataDir+".yaml")
	if err != nil {
		return nil, err
	}
	api := client.Socket(host.System().Net, dataDir+"/admin.sock")
	return &instance{binary, dataDir, p, api}, p.WaitForLog(harness.ReadyLine)
}

// run runs command lines against the server.
func (in *instance) run(ctx context.Context, commands ...string) error {
	for _, command := range commands {
		args := append([]string{"--data", in.dataDir}, strings.Fields(command)...)
		if out, err := exec.CommandContext(ctx, in.binary, args...).CombinedOutput(); err != nil {
			return fmt.Errorf("bsmtpd %s: %w\n%s", command, err, out)
		}
	}
	return nil
}

// bsmtpdClient asks bsmtpd for dry runs.
type bsmtpdClient struct{ api *client.Client }

// startBsmtpd starts a server with one filtered account. rspamd is the socket of Rspamd, or "" to run without it.
func (s *servers) startBsmtpd(ctx context.Context, binary, name, rspamd string) (c bsmtpdClient, err error) {
	in, err := s.startInstance(binary, name, harness.Settings{"filter.rspamd.address": rspamd, "filter.rspamd.unavailable_action": "defer"})
	if err != nil {
		return c, err
	}
	err = in.run(ctx, "account add customer --route 127.0.0.1:1 --filtered", "domain add customer.example --account customer")
	return bsmtpdClient{in.api}, err
}

func (c bsmtpdClient) check(ctx context.Context, msg []byte) (string, error) {
	var results []wire.FilterTestResult
	envelope := client.FilterTestOptions{To: "info@customer.example", From: envelopeSender, Client: clientIP, Helo: heloName}
	for r, err := range c.api.TestFilter(ctx, bytes.NewReader(msg), envelope) {
		if err != nil {
			return "", err
		}
		results = append(results, r)
	}
	switch {
	case len(results) != 1:
		return "", fmt.Errorf("the file holds %d messages instead of one", len(results))
	case results[0].Verdict == "" || results[0].Verdict == "defer":
		return "", errors.New("no verdict: " + results[0].Why)
	}
	return results[0].Verdict, nil
}
