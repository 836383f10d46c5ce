package browser

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"log"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/chromedp"

	"bsmtpd/test/harness"
	"bsmtpd/test/netns"
	"bsmtpd/test/tier"
)

var screenshotDir = flag.String("screens", "", "write a picture of every page to this directory, and do nothing else")

var errNamespace error // why the tests cannot have a network namespace

func TestMain(m *testing.M) {
	if tier.Pick(false, true, true) {
		code, run, err := netns.Enter()
		if !run {
			os.Exit(code)
		}
		if errNamespace = err; err == nil {
			if out, err := exec.Command("ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
				log.Fatalf("cannot start the loopback interface: %v %s", err, out)
			}
		}
	}
	harness.Main(func() int {
		code := m.Run()
		for _, stop := range cleanups {
			stop()
		}
		return code
	})
}

// cleanups holds functions that stop the processes shared by all tests.
var cleanups []func()

// fixture is a running server with customers and their mail. Doors lists the credentials of its portal users.
type fixture struct {
	URL   string `json:"url"`
	SMTP  string `json:"smtp"`
	Data  string `json:"data"`
	Doors []struct{ Role, Name, Password string }
}

// shared holds the demo server that all tests use. A test must not change it in ways that affect other tests.
var shared struct {
	once    sync.Once
	fixture fixture
	err     error
}

// demo returns the shared demo server, starting it on first use.
func demo(t *testing.T) *fixture {
	t.Helper()
	bin := harness.Program(t)
	shared.once.Do(func() { shared.err = shared.fixture.startDemo(bin) })
	if shared.err != nil {
		t.Fatal(shared.err)
	}
	return &shared.fixture
}

// startDemo starts "bsmtpd demo" and reads its addresses and users into fx.
func (fx *fixture) startDemo(bin string) error {
	proc, err := harness.Start([]string{bin, "demo", "--keep", "-o", "json", "--portal", "127.0.0.1:0"})
	if err != nil {
		return err
	}
	cleanups = append(cleanups, func() { proc.Stop(harness.Timeout) })
	return proc.WaitUntil(func() error {
		for line := range strings.Lines(proc.Log.String()) {
			if strings.HasPrefix(line, "{") && json.Unmarshal([]byte(line), fx) == nil {
				return nil
			}
		}
		return errors.New("the demo has not printed its addresses")
	})
}

func (fx *fixture) password(name string) string {
	for _, d := range fx.Doors {
		if d.Name == name {
			return d.Password
		}
	}
	return ""
}

// cli runs a bsmtpd command against the server and returns its standard output. The command must succeed.
func (fx *fixture) cli(t *testing.T, args ...string) string {
	t.Helper()
	return harness.MustRun(t, append([]string{harness.Program(t), "--data", fx.Data}, args...)...)
}

// disabledFeatures are Chromium features that only cost CPU time here: chromedp's defaults, the browser's own
// user interface, which starts a renderer for each window, and renderers that are started in advance.
const disabledFeatures = "Translate,BlinkGenPropertyTrees," +
	"InitialWebUI,WebUIReloadButton,WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,PreloadTopChromeWebUI," +
	"SpareRendererForSitePerProcess,RenderDocument,BackForwardCache"

// chromium returns the context of the browser. All tests share one browser, because starting it takes seconds.
var chromium = sync.OnceValues(func() (context.Context, error) {
	path := ""
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if found, err := exec.LookPath(name); err == nil {
			path = found
			break
		}
	}
	if path == "" {
		return nil, exec.ErrNotFound
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.Flag("disable-quic", true),
		chromedp.Flag("disable-component-update", true), chromedp.Flag("disable-gpu", true), chromedp.UserDataDir(harness.Scratch()+"/browser"))
	options = append(options, chromedp.Flag("disable-features", disabledFeatures))
	if os.Geteuid() == 0 {
		options = append(options, chromedp.NoSandbox) // Chromium does not start as root otherwise
	}
	allocCtx, stop := chromedp.NewExecAllocator(context.Background(), options...)
	ctx, cancel := chromedp.NewContext(allocCtx)
	cleanups = append(cleanups, func() { cancel(); stop() })
	return ctx, chromedp.Do(ctx)
})
