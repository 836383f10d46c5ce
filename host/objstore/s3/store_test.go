package s3

import (
	"bytes"
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/storetest"
)

// These tests cover the failures that a real server does not produce on demand; see also package test/s3server.

// pipeNet connects every Dial to one in-memory listener.
type pipeNet struct {
	host.Net
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (n *pipeNet) Dial(context.Context, string, netip.Addr, string) (net.Conn, error) {
	client, server := net.Pipe()
	n.conns <- server
	return client, nil
}

func (n *pipeNet) Accept() (net.Conn, error) {
	select {
	case c := <-n.conns:
		return c, nil
	case <-n.closed:
		return nil, net.ErrClosed
	}
}

func (n *pipeNet) Close() error   { n.once.Do(func() { close(n.closed) }); return nil }
func (n *pipeNet) Addr() net.Addr { return &net.TCPAddr{} }

// fakeService runs test with a fake clock and a store whose requests, numbered from 1, go to handle.
func fakeService(t *testing.T, handle func(n int, w http.ResponseWriter, r *http.Request), test func(t *testing.T, s objstore.Store, requests *atomic.Int32)) {
	t.Helper()
	fakeServiceIn(t, "test", handle, test)
}

// fakeServiceIn is like fakeService, with the given value of the region setting.
func fakeServiceIn(t *testing.T, region string, handle func(n int, w http.ResponseWriter, r *http.Request), test func(t *testing.T, s objstore.Store, requests *atomic.Int32)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int32
		network := &pipeNet{conns: make(chan net.Conn), closed: make(chan struct{})}
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handle(int(requests.Add(1)), w, r) })}
		go server.Serve(network)
		defer time.Sleep(time.Hour) // lets stalled handlers end
		defer server.Close()
		s, err := Open(host.Host{Net: network}, "http://s3.test/mail/p", Config{Region: region, AccessKey: "id", SecretKey: "HIDDEN"}, nil)
		if err != nil {
			t.Fatal(err)
		}
		test(t, s, &requests)
	})
}

func replyError(w http.ResponseWriter, status int, code, message string) {
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s</Message></Error>", code, message)
}

func TestRepliesAreClassifiedAndRetriesAreBounded(t *testing.T) {
	for _, c := range []struct {
		status   int
		code     string
		kind     error
		text     string
		requests int32
	}{
		{403, "QuotaExceeded", objstore.ErrFull, "quota", 1},
		{400, "XMinioAdminBucketQuotaExceeded", objstore.ErrFull, "quota", 1},
		{507, "XMinioStorageFull", objstore.ErrFull, "no free space", 1},
		{403, "AccessDenied", objstore.ErrDenied, "needs permission", 1},
		{400, "ExpiredToken", objstore.ErrDenied, "expired", 1},
		{301, "PermanentRedirect", objstore.ErrInvalid, "region", 1},
		{400, "EntityTooLarge", objstore.ErrInvalid, "EntityTooLarge: a [secret] b", 1},
		{503, "SlowDown", objstore.ErrUnreachable, "SlowDown", maxAttempts},
		{400, "KMS.ThrottlingException", objstore.ErrUnreachable, "throttling", maxAttempts},
		{403, "InvalidObjectState", objstore.ErrDenied, "archive", 1},
		{403, "RequestTimeTooSkewed", objstore.ErrDenied, "clocks", 1},
		{200, "InternalError", objstore.ErrUnreachable, "keeps failing", maxAttempts},
		{500, "InternalError", objstore.ErrUnreachable, "keeps failing", maxAttempts},
	} {
		fakeService(t, func(_ int, w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "http://other.test/")
			replyError(w, c.status, c.code, "a HIDDEN\nb")
		}, func(t *testing.T, s objstore.Store, requests *atomic.Int32) {
			err := s.Put(t.Context(), "a", []byte("x"))
			if !errors.Is(err, c.kind) || !strings.Contains(err.Error(), c.text) || strings.Contains(err.Error(), "HIDDEN") || requests.Load() != c.requests {
				t.Errorf("%s: %d requests: %v", c.code, requests.Load(), err)
			}
		})
	}
}

func TestErrorDocumentWithStatus200(t *testing.T) {
	const document = "<?xml version=\"1.0\"?>\n  <Error><Code>InternalError</Code></Error>"
	fakeService(t, func(_ int, w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		io.WriteString(w, document)
	}, func(t *testing.T, s objstore.Store, _ *atomic.Int32) {
		if err := s.List(t.Context(), "", nil); !errors.Is(err, objstore.ErrUnreachable) {
			t.Errorf("the listing returned %v", err)
		}
		if data, err := objstore.ReadAll(t.Context(), s, "a", 100); string(data) != document {
			t.Errorf("an object with that content was read as %q: %v", data, err)
		}
	})
}

func TestVersioningFollowsTheBucketOrItsDeleteMarkers(t *testing.T) {
	const enabled, expire = "<Status>Enabled</Status>", "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>"
	for name, c := range map[string]struct {
		settings, rule string // "denied" for an error
		deleteMarker   string // its version ID
		before, after  Versioning
	}{
		"version IDs without versions": {"", "", "", Unversioned, Unversioned},
		"enabled":                      {enabled, "denied", "v1", VersionsKept, VersionsKept},
		"suspended":                    {"<Status>Suspended</Status>", "", "null", Unversioned, Unversioned},
		"excluded":                     {enabled + "<ExcludedPrefixes><Prefix>p/</Prefix></ExcludedPrefixes>", "", "", Unversioned, Unversioned},
		"denied":                       {"denied", "", "", VersioningUnknown, Unversioned},
		"denied and enabled":           {"denied", "denied", "v1", VersioningUnknown, VersionsKept},
		"denied and suspended":         {"denied", "", "null", VersioningUnknown, Unversioned},
		"rule":                         {enabled, enabled + expire, "v1", VersionsExpire, VersionsExpire},
		"disabled rule":                {enabled, "<Status>Disabled</Status>" + expire, "v1", VersionsKept, VersionsKept},
		"rule for another prefix":      {enabled, enabled + expire + "<Filter><Prefix>q/</Prefix></Filter>", "v1", VersionsKept, VersionsKept},
	} {
		fakeService(t, func(_ int, w http.ResponseWriter, r *http.Request) {
			switch query := r.URL.Query(); {
			case query.Has("versioning") && c.settings == "denied", query.Has("lifecycle") && c.rule == "denied":
				replyError(w, http.StatusForbidden, "AccessDenied", "")
			case query.Has("versioning"):
				fmt.Fprintf(w, "<VersioningConfiguration>%s</VersioningConfiguration>", c.settings)
			case query.Has("lifecycle"):
				fmt.Fprintf(w, "<LifecycleConfiguration><Rule>%s</Rule></LifecycleConfiguration>", c.rule)
			case r.Method == http.MethodPut:
				w.Header().Set("X-Amz-Version-Id", "v0")
			default:
				w.Header().Set("X-Amz-Delete-Marker", fmt.Sprint(c.deleteMarker != ""))
				w.Header().Set("X-Amz-Version-Id", c.deleteMarker)
				w.WriteHeader(http.StatusNoContent)
			}
		}, func(t *testing.T, s objstore.Store, _ *atomic.Int32) {
			putErr, before := s.Put(t.Context(), "a", nil), CheckVersioning(t.Context(), s)
			err := errors.Join(putErr, s.Delete(t.Context(), "a"))
			if after := CheckVersioning(t.Context(), s); err != nil || before != c.before || after != c.after {
				t.Errorf("%s: got %d and after a deletion %d, want %d and %d; error %v", name, before, after, c.before, c.after, err)
			}
		})
	}
}

func TestFullStoreIsRecognizedByItsMessage(t *testing.T) {
	for message, kind := range map[string]error{
		"Forbidden: Bucket size quota is reached":    objstore.ErrFull,
		"Cannot upload files, storage cap exceeded.": objstore.ErrFull,
		"cause(no space left on device)":             objstore.ErrFull,
		"Transaction cap exceeded":                   objstore.ErrDenied,
	} {
		fakeService(t, func(_ int, w http.ResponseWriter, _ *http.Request) {
			replyError(w, http.StatusForbidden, "AccessDenied", message)
		}, func(t *testing.T, s objstore.Store, _ *atomic.Int32) {
			if err := s.Put(t.Context(), "a", nil); !errors.Is(err, kind) {
				t.Errorf("%s: %v", message, err)
			}
		})
	}
}

// While MinIO starts, it reports no region. Afterward it rejects requests that are not signed for its own.
func TestDiscoveredRegionIsCorrectedAndAConfiguredOneIsNot(t *testing.T) {
	handle := func(_ int, w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Query().Has("location"):
			io.WriteString(w, "<LocationConstraint/>")
		case !strings.Contains(r.Header.Get("Authorization"), "/test-1/"):
			w.WriteHeader(http.StatusBadRequest)
			io.WriteString(w, "<Error><Code>AuthorizationHeaderMalformed</Code><Region>test-1</Region></Error>")
		case r.Method == http.MethodDelete:
			w.WriteHeader(http.StatusNoContent)
		default:
			w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
			io.WriteString(w, "<ListBucketResult/>")
		}
	}
	for name, request := range map[string]func(context.Context, objstore.Store) error{
		"put":    func(ctx context.Context, s objstore.Store) error { return s.Put(ctx, "a", []byte("x")) },
		"delete": func(ctx context.Context, s objstore.Store) error { return s.Delete(ctx, "a") },
		"list":   func(ctx context.Context, s objstore.Store) error { return s.List(ctx, "", nil) },
		"get": func(ctx context.Context, s objstore.Store) error {
			_, err := objstore.ReadAll(ctx, s, "a", 100)
			return err
		},
	} {
		fakeServiceIn(t, "", handle, func(t *testing.T, s objstore.Store, _ *atomic.Int32) {
			if err := request(t.Context(), s); err != nil {
				t.Errorf("%s without a configured region: %v", name, err)
			}
		})
		fakeServiceIn(t, "other-2", handle, func(t *testing.T, s objstore.Store, requests *atomic.Int32) {
			if err := request(t.Context(), s); !errors.Is(err, objstore.ErrInvalid) || requests.Load() != 1 {
				t.Errorf("%s with the wrong region: %d requests: %v", name, requests.Load(), err)
			}
		})
	}
}

// The requests stay in memory, whatever host they name.
func TestAmazonRegionThatTheClientDoesNotKnow(t *testing.T) {
	for region, want := range map[string]string{
		"us-east-1":  "mail.s3.dualstack.us-east-1.amazonaws.com",
		"eu-north-9": "mail.s3.dualstack.eu-north-9.amazonaws.com",
		"cn-south-9": "mail.s3.dualstack.cn-south-9.amazonaws.com.cn",
	} {
		fakeService(t, func(_ int, _ http.ResponseWriter, r *http.Request) {
			got := r.Header.Get("Authorization")
			r.Header.Del("Content-Length") // added after the signature
			if signed := signer.SignV4(*r, "id", "secret", "", region).Header.Get("Authorization"); r.Host != want || got != signed {
				t.Errorf("the request went to %s with %s, want %s with %s", r.Host, got, want, signed)
			}
		}, func(t *testing.T, fake objstore.Store, _ *atomic.Int32) {
			s, err := Open(host.Host{}, "http://s3.amazonaws.com/mail", Config{Region: region, AccessKey: "id", SecretKey: "secret"}, nil)
			if err == nil {
				s.(*Store).transport.http = fake.(*Store).transport.http
				err = s.Put(t.Context(), "a", []byte("data"))
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	for _, region := range []string{"auto", "EU-WEST-1", "fr-par"} {
		if _, err := Open(host.Host{}, "s3://mail", Config{Region: region, AccessKey: "id", SecretKey: "secret"}, nil); err == nil || !strings.Contains(err.Error(), region) {
			t.Errorf("%s: %v", region, err)
		}
	}
}

func TestWebServerIsNotAnEmptyStore(t *testing.T) {
	for _, status := range []int{http.StatusOK, http.StatusNotFound} {
		fakeService(t, func(_ int, w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			io.WriteString(w, "<html></html>")
		}, func(t *testing.T, s objstore.Store, _ *atomic.Int32) {
			_, getErr := s.Get(t.Context(), "a", 0, 1)
			for i, err := range []error{getErr, s.Put(t.Context(), "a", nil), s.List(t.Context(), "", nil)} {
				if !errors.Is(err, objstore.ErrInvalid) || !strings.Contains(err.Error(), "not an S3 service") {
					t.Errorf("status %d, operation %d: %v", status, i, err)
				}
			}
		})
	}
}

func TestStalledUploadIsRepeatedAndASlowOneIsNot(t *testing.T) {
	data := storetest.Data(1 << 20)
	var stored bytes.Buffer
	fakeService(t, func(n int, w http.ResponseWriter, r *http.Request) {
		if n == 1 {
			time.Sleep(time.Hour)
			return
		}
		for err := error(nil); err == nil; time.Sleep(stallTimeout / 3) {
			_, err = io.CopyN(&stored, r.Body, 128<<10)
		}
	}, func(t *testing.T, s objstore.Store, requests *atomic.Int32) {
		s.(*Store).transport.reached.Store(true)
		if err := s.Put(t.Context(), "a", data); err != nil || requests.Load() != 2 || !bytes.Equal(stored.Bytes(), data) {
			t.Errorf("%d requests stored %d bytes: %v", requests.Load(), stored.Len(), err)
		}
	})
}

func TestSilentServiceFailsAfterOneTimeout(t *testing.T) {
	fakeService(t, func(int, http.ResponseWriter, *http.Request) { time.Sleep(time.Hour) }, func(t *testing.T, s objstore.Store, _ *atomic.Int32) {
		start := time.Now()
		if err := s.Delete(t.Context(), "a"); !errors.Is(err, objstore.ErrUnreachable) || time.Since(start) > 2*stallTimeout {
			t.Errorf("after %v: %v", time.Since(start), err)
		}
	})
}

// silentNet is a network in which a Dial lasts until it is canceled.
type silentNet struct {
	host.Net
	dialing atomic.Int32
}

func (n *silentNet) Dial(ctx context.Context, _ string, _ netip.Addr, _ string) (net.Conn, error) {
	n.dialing.Add(1)
	defer n.dialing.Add(-1)
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestCanceledRequestEndsItsDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(connectTimeout)
		network := &silentNet{}
		s, err := Open(host.Host{Net: network}, "http://s3.test/mail/p", Config{Region: "test", AccessKey: "id", SecretKey: "HIDDEN"}, nil)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err = s.Delete(ctx, "a")
		if synctest.Wait(); err == nil || network.dialing.Load() != 0 {
			t.Errorf("Delete returned %v, and %d dials continue", err, network.dialing.Load())
		}
	})
}

// cutWriter ends a response after 1,000 bytes.
type cutWriter struct {
	http.ResponseWriter
	stall bool
}

func (w cutWriter) Write(p []byte) (int, error) {
	w.ResponseWriter.Write(p[:1000])
	http.NewResponseController(w.ResponseWriter).Flush()
	if w.stall {
		time.Sleep(time.Hour)
	}
	return 0, io.ErrClosedPipe
}

func TestInterruptedDownload(t *testing.T) {
	data := storetest.Data(50_000)
	for _, c := range []struct {
		name            string
		cuts            int
		stall           bool
		replace, ignore bool
		want            string
	}{
		{name: "closed", cuts: 3},
		{name: "stalled", cuts: 2, stall: true},
		{name: "always closed", cuts: 100, want: "unreachable"},
		{name: "replaced", cuts: 1, replace: true, want: "replaced"},
		{name: "range ignored", ignore: true, want: "range requests"},
	} {
		fakeService(t, func(n int, w http.ResponseWriter, r *http.Request) {
			w.Header().Set("ETag", fmt.Sprintf(`"%v"`, c.replace && n > 1))
			if n <= c.cuts {
				w = cutWriter{w, c.stall}
			}
			if c.ignore {
				r.Header.Del("Range")
			}
			http.ServeContent(w, r, "", time.Now(), bytes.NewReader(data))
		}, func(t *testing.T, s objstore.Store, _ *atomic.Int32) {
			got := make([]byte, 40_000)
			err := objstore.ReadAt(t.Context(), s, "a", got, 7)
			if c.want == "" && (err != nil || !bytes.Equal(got, data[7:40_007])) ||
				c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want) || errors.Is(err, io.ErrUnexpectedEOF)) {
				t.Errorf("%s: got %v, want %q", c.name, err, c.want)
			}
		})
	}
}

func TestListingContinuesAfterAFailure(t *testing.T) {
	fakeService(t, func(n int, w http.ResponseWriter, r *http.Request) {
		switch query := r.URL.Query(); {
		case n == 2:
			replyError(w, 503, "SlowDown", "")
		case query.Get("start-after") == "" && query.Get("continuation-token") == "":
			io.WriteString(w, "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>"+
				"<Contents><Key>p/</Key></Contents><Contents><Key>p/a</Key></Contents></ListBucketResult>")
		default:
			io.WriteString(w, "<ListBucketResult><Contents><Key>p/b</Key></Contents><Contents><Key>p/cC</Key></Contents></ListBucketResult>")
		}
	}, func(t *testing.T, s objstore.Store, _ *atomic.Int32) {
		names := ""
		if err := s.List(t.Context(), "", func(o objstore.Object) error { names += fmt.Sprint(o.Name, ":", o.Foreign, " "); return nil }); err != nil || names != "a:false b:false cC:true " {
			t.Errorf("listed %q: %v", names, err)
		}
	})
}

func TestPrivateCA(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	h := offlineHost(t, map[string]string{"/ca": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))})
	h.Net = host.System().Net
	for _, c := range []struct{ endpoint, ca, want string }{
		{server.URL, "/ca", "<nil>"}, {server.URL, "", "ca_file"}, {strings.Replace(server.URL, "https", "http", 1), "", "requires TLS"},
	} {
		s, err := Open(h, c.endpoint+"/mail", Config{Region: "test", AccessKey: "id", SecretKey: "secret", CAFile: c.ca}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Put(t.Context(), "a", nil); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s with CA file %q: got %v, want %s", c.endpoint, c.ca, err, c.want)
		}
	}
}
