package browser

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"bsmtpd/test/harness"
)

// patience is how long a page, or what must come, is waited for. Nothing here is a measurement.
const patience = 2 * time.Minute

var (
	screens = flag.String("screens", "", "write a picture of every page to this directory, and do nothing else")
	scratch string // of the whole run; removed at its end
)

func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(harness.Scratch(func(dir string) int {
		scratch = dir
		code := m.Run()
		for _, stop := range stops {
			stop()
		}
		return code
	}))
}

// stops end what was started for all tests.
var stops []func()

// town is a server with customers and their mail.
type town struct {
	URL   string `json:"url"`
	SMTP  string `json:"smtp"`
	Data  string `json:"data"`
	Doors []struct{ Role, Name, Password string }

	program string
}

// shared is the town that all tests look at. What one does must not disturb the others.
var shared = sync.OnceValues(func() (*town, error) {
	bin, err := harness.Program(scratch)
	if err != nil {
		return nil, err
	}
	p, err := harness.Start([]string{bin, "demo", "--keep", "-o", "json", "--pages", "127.0.0.1:0"})
	if err != nil {
		return nil, err
	}
	stops = append(stops, func() { p.Stop(patience) })
	for end := time.Now().Add(patience); time.Now().Before(end) && p.Alive(); time.Sleep(50 * time.Millisecond) {
		for line := range strings.Lines(p.Log.String()) {
			t := &town{program: bin}
			if strings.HasPrefix(line, "{") && json.Unmarshal([]byte(line), t) == nil {
				return t, nil
			}
		}
	}
	return nil, errors.New("the demo did not say where its pages are:\n" + p.Log.Tail(30))
})

func demo(t *testing.T) *town {
	t.Helper()
	w, err := shared()
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *town) password(name string) string {
	for _, d := range w.Doors {
		if d.Name == name {
			return d.Password
		}
	}
	return ""
}

// command runs one of the program's commands on the town.
func (w *town) command(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), w.program, append(args, "--data", w.Data)...).CombinedOutput()
	if err != nil {
		t.Fatalf("bsmtpd %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// chromium is one browser for the whole run: a start takes seconds.
var chromium = sync.OnceValues(func() (context.Context, error) {
	path := ""
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if p, err := exec.LookPath(name); err == nil {
			path = p
			break
		}
	}
	if path == "" {
		return nil, exec.ErrNotFound
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.Flag("disable-quic", true),
		chromedp.Flag("disable-component-update", true), chromedp.Flag("disable-gpu", true), chromedp.UserDataDir(scratch+"/browser"))
	if os.Geteuid() == 0 {
		options = append(options, chromedp.NoSandbox) // Chromium does not start as root otherwise
	}
	all, stop := chromedp.NewExecAllocator(context.Background(), options...)
	ctx, end := chromedp.NewContext(all)
	stops = append(stops, func() { end(); stop() })
	return ctx, chromedp.Do(ctx)
})
