package simtest

import (
	"crypto/md5"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"bsmtpd/server/loginevents"
)

// This file is the access server: it tells by RADIUS accounting (RFC 2866) who
// has come online. It makes its packets itself, so that a mistake of the library
// that the node uses does not go unseen.

func radiusClient() loginevents.Client {
	return loginevents.Client{Network: accessAddr.String(), Secret: radiusSecret}
}

// RADIUS attributes and values.
const (
	accountingRequest  = 4
	accountingResponse = 5

	attrUserName      = 1
	attrFramedAddress = 8
	attrNASIdentifier = 32
	attrStatusType    = 40
	attrSessionID     = 44

	statusStart   = 1
	statusStop    = 2
	statusInterim = 3
	statusOn      = 7
)

// How an access server asks again.
const (
	radiusTries   = 5
	radiusTimeout = 3 * time.Second
)

// accessServer simulates the network access server, which reports customers' logins by RADIUS accounting.
type accessServer struct {
	*testRun
	cluster *nodeSet
	peers   *peerSet

	machine *Machine
	session int          // RADIUS sessions so far
	boots   atomic.Int64 // of the access server
}

// Login lets a customer's line come up: RADIUS says that he is online, with his
// own address.
func (a *accessServer) Login(name string) {
	a.t.Helper()
	a.LoginFrom(name, a.peers.account(name).server.addr)
}

// LoginFrom is Login with another address than perhaps his own. Another session
// of the login stays.
func (a *accessServer) LoginFrom(name string, from netip.Addr) {
	a.t.Helper()
	if err := a.TryLogin(name, from); err != nil {
		a.Fatalf("login of %s: %v", name, err)
	}
}

// TryLogin is LoginFrom where the node may not answer.
func (a *accessServer) TryLogin(name string, from netip.Addr) error {
	c := a.peers.account(name)
	c.session = a.newSession()
	c.asked = append(c.asked, time.Now())
	a.Note("%s logs in with %s", name, from)
	return a.radius(statusStart, name, c.session, from)
}

func (a *accessServer) newSession() string {
	a.session++
	return fmt.Sprintf("s%06d", a.session)
}

// Repeat sends a packet again and again, and waits for no answer. The story need
// not wait either.
func (a *accessServer) Repeat(status uint32, name, session string, from netip.Addr, after ...time.Duration) {
	a.session++
	packet := accountingPacket(byte(a.session), status, name, session, from)
	boots := a.boots.Load()
	for _, d := range after {
		a.Go(func() {
			s, err := a.machine.ListenPacket("udp", accessAddr.String()+":0")
			if err != nil {
				return
			}
			defer s.Close()
			to := a.cluster.inTurn()[0].addr
			if a.Pause(d) && a.boots.Load() == boots { // after a restart the session would be news
				s.WriteTo(packet, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 1813)))
			}
		})
	}
}

// Logout says that a customer's last session has ended.
func (a *accessServer) Logout(name string) {
	a.t.Helper()
	if err := a.tryLogout(name); err != nil {
		a.Fatalf("logout of %s: %v", name, err)
	}
}

func (a *accessServer) tryLogout(name string) error {
	c := a.peers.account(name)
	if c.session == "" {
		return nil
	}
	session := c.session
	c.session = ""
	return a.radius(statusStop, name, session, c.server.addr)
}

// AccessRestarts says that the access server has lost all its sessions.
func (a *accessServer) AccessRestarts() {
	a.t.Helper()
	if err := a.tryAccessRestarts(); err != nil {
		a.Fatalf("Accounting-On: %v", err)
	}
}

func (a *accessServer) tryAccessRestarts() error {
	for _, c := range a.peers.logins {
		c.session = ""
	}
	a.boots.Add(1)
	return a.radius(statusOn, "", "on"+a.newSession(), netip.Addr{})
}

// radius sends a request until it is answered, to one node after the other.
func (a *accessServer) radius(status uint32, name, session string, from netip.Addr) error {
	s, err := a.machine.ListenPacket("udp", accessAddr.String()+":0")
	if err != nil {
		return err
	}
	defer s.Close()
	a.session++
	packet := accountingPacket(byte(a.session), status, name, session, from)
	answer := make([]byte, 4096)
	for _, node := range a.cluster.inTurn() {
		to := net.UDPAddrFromAddrPort(netip.AddrPortFrom(node.addr, 1813))
		for range radiusTries {
			if _, err := s.WriteTo(packet, to); err != nil {
				return err
			}
			s.SetReadDeadline(time.Now().Add(radiusTimeout))
			n, _, err := s.ReadFrom(answer)
			if err != nil {
				continue
			}
			return checkAnswer(packet, answer[:n])
		}
	}
	return fmt.Errorf("no answer after %d requests to each node", radiusTries)
}

func accountingPacket(id byte, status uint32, name, session string, from netip.Addr) []byte {
	b := make([]byte, 20)
	b[0], b[1] = accountingRequest, id
	attr := func(kind byte, value []byte) {
		b = append(b, kind, byte(2+len(value)))
		b = append(b, value...)
	}
	attr(attrStatusType, binary.BigEndian.AppendUint32(nil, status))
	attr(attrNASIdentifier, []byte("nas1"))
	attr(attrSessionID, []byte(session))
	if name != "" {
		attr(attrUserName, []byte(name))
	}
	if from.Is4() {
		attr(attrFramedAddress, from.AsSlice())
	}
	binary.BigEndian.PutUint16(b[2:], uint16(len(b)))
	// The Request Authenticator of RFC 2866 section 3.
	sum := md5.Sum(append(b[:len(b):len(b)], radiusSecret...))
	copy(b[4:], sum[:])
	return b
}

// checkAnswer checks the Response Authenticator of RFC 2866 section 3.
func checkAnswer(request, answer []byte) error {
	if len(answer) < 20 || answer[0] != accountingResponse || answer[1] != request[1] {
		return fmt.Errorf("the answer is not one: %x", answer)
	}
	b := append([]byte(nil), answer...)
	copy(b[4:20], request[4:20])
	if sum := md5.Sum(append(b, radiusSecret...)); string(sum[:]) != string(answer[4:20]) {
		return fmt.Errorf("the answer's authenticator is wrong")
	}
	return nil
}
