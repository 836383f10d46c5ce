package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
)

const (
	pushFloorCommand  = "push-floor" // as the first argument, makes this program run servePushFloor
	pushFloorSessions = 200          // the default of delivery.sessions
)

// pushFloor is a bare program that answers RADIUS requests and sends a message from memory. It stores nothing, and
// logs only errors. It is a child process, so that its CPU time excludes the load generator's.
type pushFloor struct {
	b       *bench
	radius  string
	logFile string
	proc    *process
	procs   *processGroup
}

func (f *pushFloor) name() string                                  { return "floor" }
func (f *pushFloor) group() *processGroup                          { return f.procs }
func (f *pushFloor) isIdleWith(context.Context, int) (bool, error) { return true, nil }

func (f *pushFloor) startWithMail(ctx context.Context, l pushLoad) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	load, err := json.Marshal(l)
	if err != nil {
		return err
	}
	if f.radius, err = freeAddr(); err != nil {
		return err
	}
	f.logFile = filepath.Join(f.b.dir, "floor.log")
	log, err := os.Create(f.logFile)
	if err != nil {
		return err
	}
	defer log.Close()
	f.procs = newProcessGroup("floor")
	cmd := f.procs.command(program, pushFloorCommand, f.radius, string(load))
	cmd.Stdout = log
	cmd.Stderr = os.Stderr
	if f.proc, err = startProcess(cmd); err != nil {
		return err
	}
	f.procs.rootPID = cmd.Process.Pid
	return waitUntil(ctx, 10*time.Millisecond, "the floor is listening", func() (bool, error) {
		text, err := os.ReadFile(f.logFile)
		return len(text) > 0, err
	})
}

func (f *pushFloor) stop() {
	f.proc.stop(5 * time.Second)
	f.procs.terminate()
}

func (f *pushFloor) dialLogins(ctx context.Context) (io.Closer, func(int) error, error) {
	return dialRADIUSLogins(ctx, f.radius)
}

func (f *pushFloor) counters(context.Context) (pushCounts, error) {
	log, err := os.ReadFile(f.logFile)
	return pushCounts{failedLogins: bytes.Count(log, []byte(syscall.ECONNREFUSED.Error()))}, err
}

// servePushFloor is the main function of a pushFloor's process. It returns only after an error.
func servePushFloor(addr, loadJSON string) error {
	var l pushLoad
	if err := json.Unmarshal([]byte(loadJSON), &l); err != nil {
		return err
	}
	conn, err := net.ListenPacket("udp", addr)
	if err != nil {
		return err
	}
	fmt.Println("listening")
	data := randomMessage(rand.New(rand.NewPCG(1, 1)), pushMessageSize) + ".\r\n"
	logins := make(chan int, l.Customers)
	for range pushFloorSessions {
		go func() {
			r := bufio.NewReader(nil)
			for i := range logins {
				if err := l.deliver(i, data, r); err != nil {
					fmt.Println(err)
				}
			}
		}()
	}
	online := map[int]bool{} // a retransmission must not cause a second delivery
	packet := make([]byte, radius.MaxPacketLength)
	for {
		i, err := answerLogin(conn, packet)
		if err != nil {
			return err
		}
		if !online[i] {
			online[i] = true
			logins <- i
		}
	}
}

// answerLogin reads an accounting request into packet, answers it, and returns the customer's number.
func answerLogin(conn net.PacketConn, packet []byte) (int, error) {
	n, client, err := conn.ReadFrom(packet)
	if err != nil {
		return 0, err
	}
	secret := []byte(radiusSecret)
	if !radius.IsAuthenticRequest(packet[:n], secret) {
		return 0, fmt.Errorf("invalid RADIUS request from %s", client)
	}
	request, err := radius.Parse(packet[:n], secret)
	if err != nil {
		return 0, err
	}
	response, err := request.Response(radius.CodeAccountingResponse).Encode()
	if err != nil {
		return 0, err
	}
	if _, err := conn.WriteTo(response, client); err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimPrefix(rfc2865.UserName_GetString(request), "c"))
}

// deliver sends l.Messages copies of data, which includes the end-of-data marker, to customer i. It reuses r's buffer.
func (l pushLoad) deliver(i int, data string, r *bufio.Reader) error {
	c, err := (&net.Dialer{KeepAlive: -1}).Dial("tcp", l.route(i))
	if err != nil {
		return err
	}
	defer c.Close()
	r.Reset(c)
	const hello = "EHLO " + serverHostname + "\r\n"
	if err := exchange(c, r, "", "220"); err != nil {
		return err
	}
	if err := exchange(c, r, hello, "250"); err != nil {
		return err
	}
	if l.StartTLS {
		if err := exchange(c, r, "STARTTLS\r\n", "220"); err != nil {
			return err
		}
		c = tls.Client(c, &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}})
		r.Reset(c)
		if err := exchange(c, r, hello, "250"); err != nil {
			return err
		}
	}
	envelope := "MAIL FROM:<" + sender + ">\r\nRCPT TO:<" + accountAddress(i) + ">\r\nDATA\r\n"
	if err := exchange(c, r, envelope, "250", "250", "354"); err != nil {
		return err
	}
	for range l.Messages - 1 { // the next command can follow the data at once (RFC 2920 section 3.1)
		if err := exchange(c, r, data+envelope, "250", "250", "250", "354"); err != nil {
			return err
		}
	}
	return exchange(c, r, data+"QUIT\r\n", "250", "221")
}
