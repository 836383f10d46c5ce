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
	"bsmtpd/simtest/simnet"
)

// This file simulates the network access server (NAS), which reports logins by RADIUS accounting (RFC 2866). It
// encodes its own packets, so that a bug in the node's RADIUS library does not go unnoticed.

func radiusClient() loginevents.Client {
	return loginevents.Client{Network: nasAddr.String(), Secret: radiusSecret}
}

// RADIUS packet codes, attribute types and Acct-Status-Type values.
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

// Retransmission parameters of the access server.
const (
	maxRADIUSAttempts = 5
	radiusTimeout     = 3 * time.Second
)

// accessServer simulates the network access server, which reports customers' logins by RADIUS accounting.
type accessServer struct {
	*testRun
	cluster *nodeSet
	peers   *peerSet

	machine    *simnet.Machine
	sessionSeq int          // counter for session IDs and packet identifiers
	restarts   atomic.Int64 // number of access server restarts
}

// Login reports by RADIUS that a customer has come online with their own address. An error fails the test.
func (a *accessServer) Login(name string) {
	a.t.Helper()
	a.LoginFrom(name, a.peers.account(name).server.addr)
}

// LoginFrom is like Login, but reports the given address. Any earlier session of the customer stays open.
func (a *accessServer) LoginFrom(name string, framedIP netip.Addr) {
	a.t.Helper()
	if err := a.TryLogin(name, framedIP); err != nil {
		a.Fatalf("login of %s: %v", name, err)
	}
}

// TryLogin is like LoginFrom, but returns an error if no node responds.
func (a *accessServer) TryLogin(name string, framedIP netip.Addr) error {
	c := a.peers.account(name)
	c.session = a.newSession()
	c.loginTimes = append(c.loginTimes, time.Now())
	a.Logf("%s logs in with %s", name, framedIP)
	return a.sendAccounting(statusStart, name, c.session, framedIP)
}

func (a *accessServer) newSession() string {
	a.sessionSeq++
	return fmt.Sprintf("s%06d", a.sessionSeq)
}

// Retransmit sends the same accounting packet in the background after each of the delays, without waiting for
// responses.
func (a *accessServer) Retransmit(status uint32, name, session string, framedIP netip.Addr, delays ...time.Duration) {
	a.sessionSeq++
	packet := accountingPacket(byte(a.sessionSeq), status, name, session, framedIP)
	restarts := a.restarts.Load()
	for _, d := range delays {
		a.Go(func() {
			s, err := a.machine.ListenPacket("udp", nasAddr.String()+":0")
			if err != nil {
				return
			}
			defer s.Close()
			to := a.cluster.shuffled()[0].addr
			if a.SleepUnlessDone(d) && a.restarts.Load() == restarts { // after a restart, the session would count as new
				s.WriteTo(packet, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 1813)))
			}
		})
	}
}

// Logout reports that a customer's most recent session has ended.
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
	return a.sendAccounting(statusStop, name, session, c.server.addr)
}

// Restart sends Accounting-On, which reports that the access server has lost all its sessions.
func (a *accessServer) Restart() {
	a.t.Helper()
	if err := a.tryRestart(); err != nil {
		a.Fatalf("Accounting-On: %v", err)
	}
}

func (a *accessServer) tryRestart() error {
	for _, c := range a.peers.customers {
		c.session = ""
	}
	a.restarts.Add(1)
	return a.sendAccounting(statusOn, "", "on"+a.newSession(), netip.Addr{})
}

// sendAccounting sends an accounting request, retransmitting it to one node after another until it gets a response.
func (a *accessServer) sendAccounting(status uint32, name, session string, framedIP netip.Addr) error {
	s, err := a.machine.ListenPacket("udp", nasAddr.String()+":0")
	if err != nil {
		return err
	}
	defer s.Close()
	a.sessionSeq++
	packet := accountingPacket(byte(a.sessionSeq), status, name, session, framedIP)
	response := make([]byte, 4096)
	for _, node := range a.cluster.shuffled() {
		to := net.UDPAddrFromAddrPort(netip.AddrPortFrom(node.addr, 1813))
		for range maxRADIUSAttempts {
			if _, err := s.WriteTo(packet, to); err != nil {
				return err
			}
			s.SetReadDeadline(time.Now().Add(radiusTimeout))
			n, _, err := s.ReadFrom(response)
			if err != nil {
				continue
			}
			return checkResponse(packet, response[:n])
		}
	}
	return fmt.Errorf("no answer after %d requests to each node", maxRADIUSAttempts)
}

func accountingPacket(id byte, status uint32, name, session string, framedIP netip.Addr) []byte {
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
	if framedIP.Is4() {
		attr(attrFramedAddress, framedIP.AsSlice())
	}
	binary.BigEndian.PutUint16(b[2:], uint16(len(b)))
	// The Request Authenticator of RFC 2866 section 3.
	sum := md5.Sum(append(b[:len(b):len(b)], radiusSecret...))
	copy(b[4:], sum[:])
	return b
}

// checkResponse checks the Response Authenticator of RFC 2866 section 3.
func checkResponse(request, response []byte) error {
	if len(response) < 20 || response[0] != accountingResponse || response[1] != request[1] {
		return fmt.Errorf("the answer is not one: %x", response)
	}
	b := append([]byte(nil), response...)
	copy(b[4:20], request[4:20])
	if sum := md5.Sum(append(b, radiusSecret...)); string(sum[:]) != string(response[4:20]) {
		return fmt.Errorf("the answer's authenticator is wrong")
	}
	return nil
}
