package host

import (
	"context"
	"errors"
	"io"
	"regexp"
	"strings"
	"time"
)

// DNSHookFlag, as the first argument, starts this program as the helper process that only runs the ACME DNS hook.
// The second argument is that command, and the others are the names of the node's certificate.
const DNSHookFlag = "-run-dns-hook"

const dnsHookTimeout = 2 * time.Minute

// DNSHookRequest holds the arguments of the hook that publishes the TXT records of ACME dns-01 challenges.
type DNSHookRequest struct {
	Action string // present or cleanup
	Name   string // _acme-challenge.HOSTNAME.
	Value  string // a SHA-256 digest in base64url
}

func (r DNSHookRequest) line() string { return r.Action + " " + r.Name + " " + r.Value }

// dnsHookLine matches the only arguments that the hook is ever given. The helper enforces it, because the hook runs
// outside the sandbox and must not have to trust the server or the CA.
var dnsHookLine = regexp.MustCompile(`^(present|cleanup) _acme-challenge\.([a-z0-9-]+\.)+ [A-Za-z0-9_-]{43}$`)

var errDNSHookRequest = errors.New("the arguments are not those of an ACME challenge for this node's certificate")

// runDNSHookFor is like runDNSHook, but only for the record of one of the certificate's names. The hook could otherwise
// prove control of any name in its zones.
func runDNSHookFor(ctx context.Context, command string, names []string, line string) error {
	for _, name := range names {
		if strings.Contains(line, " _acme-challenge."+strings.TrimPrefix(name, "*.")+". ") {
			return runDNSHook(ctx, command, line)
		}
	}
	return errDNSHookRequest
}

// runDNSHook runs command with the words of a request line as additional arguments.
func runDNSHook(ctx context.Context, command, line string) error {
	if !dnsHookLine.MatchString(line) {
		return errDNSHookRequest
	}
	_, err := runShell(ctx, dnsHookTimeout, strings.TrimSpace(command)+` "$@"`, strings.Fields(line)...)
	return err
}

// ServeDNSHook is the main loop of the DNS hook's helper. It runs command once for each line read from in, until in
// is closed.
func ServeDNSHook(command string, names []string, in io.Reader, out io.Writer) {
	serveHelper(in, out, func(ctx context.Context, line string) ([]byte, error) {
		return nil, runDNSHookFor(ctx, command, names, line)
	})
}

// DNSHookProcess is a helper process that runs the DNS hook outside the sandbox.
type DNSHookProcess struct{ *helperProcess }

// StartDNSHookProcess starts this program again with DNSHookFlag. The caller must close the result.
func StartDNSHookProcess(command string, names []string) (*DNSHookProcess, error) {
	p, err := startHelper("DNS hook", dnsHookTimeout, append([]string{DNSHookFlag, command}, names...)...)
	if err != nil {
		return nil, err
	}
	return &DNSHookProcess{p}, nil
}

// Run implements Host.DNSHook. It always runs the command that the process was started with.
func (p *DNSHookProcess) Run(_ string, r DNSHookRequest) error {
	if !dnsHookLine.MatchString(r.line()) { // a line break would count as two requests
		return errDNSHookRequest
	}
	_, err := p.call(r.line())
	return err
}
