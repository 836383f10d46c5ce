package simtest

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/netip"
	"path"
	"sync"
	"time"

	"bsmtpd/simtest/simnet"
)

var moveProxyAddr = netip.MustParseAddr("192.0.2.101")

// moveStep identifies a request of the source cluster, such as the second "reserve".
type moveStep struct {
	name string
	nth  int
}

func (s moveStep) String() string { return fmt.Sprintf("%s %d", s.name, s.nth) }

// moveMessage is a request or a reply that waits in the proxy. The scenario may change it, and then closes released.
type moveMessage struct {
	step     moveStep
	isReply  bool
	released chan struct{}

	drop  bool          // the source's connection is closed instead
	delay time.Duration // before the message is passed on, even if the source has given up by then
	reply []byte        // if set, the proxy sends this reply itself
}

// moveProxy is the HTTPS load balancer in front of the destination's API. It passes each request and each reply
// through the scenario.
type moveProxy struct {
	destination *World
	machine     *simnet.Machine
	server      *http.Server
	url, ca     string
	messages    chan *moveMessage

	mu     sync.Mutex // guards counts
	counts map[string]int
}

func newMoveProxy(destination *World) *moveProxy {
	w := destination
	public, key, err := ed25519.GenerateKey(rand.Reader)
	w.must("generate a key", err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), IPAddresses: []net.IP{moveProxyAddr.AsSlice()},
		NotAfter: time.Now().AddDate(1, 0, 0), IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	w.must("create a certificate", err)

	p := &moveProxy{destination: w, machine: w.Net.AddMachine(moveProxyAddr), url: "https://" + moveProxyAddr.String(),
		ca: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), messages: make(chan *moveMessage), counts: map[string]int{}}
	w.Net.SetLink(moveProxyAddr, simnet.Link{Latency: 8 * time.Millisecond, Window: nodeLink.Window}) // mail arrives between the steps
	l, err := p.machine.Listen("tcp", moveProxyAddr.String()+":443")
	w.must("listen", err)
	p.server = &http.Server{Handler: p, ErrorLog: log.New(io.Discard, "", 0)}
	go p.server.Serve(tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		CurvePreferences: []tls.CurveID{tls.X25519}})) // the cheapest key exchange
	return p
}

func (p *moveProxy) close() {
	p.machine.Fail(false)
	p.server.Close()
}

// ServeHTTP implements http.Handler.
func (p *moveProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	request, err := io.ReadAll(r.Body)
	abortHandlerIf(err != nil)
	step := p.count(path.Base(r.URL.Path))
	if reply := p.present(step, false); reply != nil {
		w.Write(reply)
		return
	}
	status, reply, err := p.exchange(r, request)
	p.destination.Logf("step %s: status %d, error %v, %.200q", step, status, err, reply)
	abortHandlerIf(err != nil)
	p.present(step, true)
	w.WriteHeader(status)
	w.Write(reply)
}

func abortHandlerIf(condition bool) {
	if condition {
		panic(http.ErrAbortHandler)
	}
}

func (p *moveProxy) count(name string) moveStep {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.counts[name]++
	return moveStep{name, p.counts[name]}
}

// present waits until the scenario has released a message, and returns moveMessage.reply.
func (p *moveProxy) present(step moveStep, isReply bool) []byte {
	m := &moveMessage{step: step, isReply: isReply, released: make(chan struct{})}
	select {
	case p.messages <- m:
	case <-p.destination.done:
		abortHandlerIf(true)
	}
	<-m.released
	abortHandlerIf(m.drop || !p.destination.SleepUnlessDone(m.delay))
	return m.reply
}

// exchange sends a request to any node of the destination.
func (p *moveProxy) exchange(r *http.Request, body []byte) (status int, reply []byte, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	out := r.Clone(ctx)
	out.RequestURI, out.URL.Scheme, out.URL.Host, out.Body = "", "http", r.Host, io.NopCloser(bytes.NewReader(body))
	out.ContentLength, out.TransferEncoding = int64(len(body)), nil
	response, err := (&http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return p.destination.cluster.dialPort(ctx, p.machine, 8025)
	}}).RoundTrip(out)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	reply, err = io.ReadAll(response.Body)
	return response.StatusCode, reply, err
}

// dialPort connects to the first node that responds within a second. It is safe for concurrent use.
func (ns *nodeSet) dialPort(ctx context.Context, from *simnet.Machine, port uint16) (c net.Conn, err error) {
	for _, n := range ns.shuffled() {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		c, err = from.Dial(ctx, "tcp", netip.Addr{}, netip.AddrPortFrom(n.addr, port).String())
		cancel()
		if err == nil {
			break
		}
	}
	return c, err
}
