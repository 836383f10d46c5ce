package stress

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// workerPIDs returns the process IDs of a server's attachment workers.
func workerPIDs(server int) (pids []int) {
	statFiles, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, name := range statFiles {
		text, _ := os.ReadFile(name)
		var pid, parent int
		var state string
		fmt.Sscan(string(text), &pid)
		_, rest, isWorker := strings.Cut(string(text), "(bsmtpd-files) ")
		if fmt.Sscan(rest, &state, &parent); isWorker && parent == server {
			pids = append(pids, pid)
		}
	}
	return pids
}

func runningWorkers(pids []int) (out []int) {
	for _, pid := range pids {
		if comm, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); string(comm) == "bsmtpd-files\n" {
			out = append(out, pid)
		}
	}
	return out
}

// The attachment workers exit both when the server shuts down and when it is killed.
func TestAttachmentWorkersExitWithServer(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := newServer(t, harness.Settings{"filter.defaults": []string{"greylist=off", "recipients=off"}})
	s.Start()
	s.AddAccount(wire.Account{Login: "jansen", Route: "127.0.0.1:1", Filtered: true})
	for _, stop := range []func(){s.Stop, s.Kill} {
		c, reply := harness.DialSMTP(s.SMTP(), harness.Timeout)
		if c == nil {
			t.Fatal(reply)
		}
		text := "From: anna@world.example\r\nTo: info@jansen.example\r\nSubject: papers\r\nMIME-Version: 1.0\r\nContent-Type: application/zip; name=papers.zip\r\n" +
			"Content-Disposition: attachment; filename=papers.zip\r\nContent-Transfer-Encoding: base64\r\n\r\n" +
			base64.StdEncoding.EncodeToString([]byte("PK\x05\x06"+strings.Repeat("\x00", 18))) + "\r\n.\r\n"
		for _, line := range []string{"MAIL FROM:<anna@world.example>\r\n", "RCPT TO:<info@jansen.example>\r\n", "DATA\r\n", text} {
			c.Send(line)
			if reply := c.ReadReply(); reply == "" || reply[0] != '2' && reply[0] != '3' {
				t.Fatalf("%.30q is answered with %s", line, reply)
			}
		}
		c.Close()
		workers := workerPIDs(s.Process().PID())
		if len(workers) == 0 { // there may be two, if the first was still starting when the message arrived
			t.Fatalf("no attachment worker is running:\n%s", s.Log().Tail(20))
		}
		stop()
		harness.Until(t, "they have gone", func() bool { return len(runningWorkers(workers)) == 0 })
		s.Start()
	}
}
