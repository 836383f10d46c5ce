package simtest

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"hash/crc32"
	"io"
	"log"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"bsmtpd/simtest/simnet"
)

// objectStoreAddr is the address of the S3 service.
var objectStoreAddr = netip.MustParseAddr("192.0.2.100")

const (
	objectStorePort = ":9000"
	objectBucket    = "mail"
	objectPageKeys  = 3 // per page of a listing; small, so that most listings have several pages
)

// ObjectFault is a way in which the ObjectStore mishandles a request.
type ObjectFault string

// The faults of the ObjectStore.
const (
	ObjectThrottled    ObjectFault = "a request is throttled"
	ObjectLostRequest  ObjectFault = "a request is lost"
	ObjectLostReply    ObjectFault = "a reply is lost"
	ObjectLateReply    ObjectFault = "a reply is late"
	ObjectLateRequest  ObjectFault = "a request takes effect after the client has given up"
	ObjectCorruptReply ObjectFault = "a reply is corrupt"
	ObjectShortReply   ObjectFault = "a reply is cut off"
	ObjectCorruptWrite ObjectFault = "a pack is stored with a flipped bit"
)

// ObjectBehavior describes the faults of the ObjectStore. The zero value has none.
type ObjectBehavior struct {
	Fault       ObjectFault
	Probability float64       // of the fault, for each request; 0 means always
	Delay       time.Duration // the longest delay of ObjectLateReply and ObjectLateRequest
	OnlyPacks   bool          // requests for the marker and listings have no faults
}

// ObjectStore is an S3 service with one bucket. The nodes reach it over the simulated network with their real S3
// client. It does not check signatures. Its methods are safe for concurrent use.
type ObjectStore struct {
	w       *World
	machine *simnet.Machine

	mu       sync.Mutex // guards the fields below
	rng      *rand.Rand
	objects  map[string]storedObject // by key
	behavior ObjectBehavior
	failed   bool
	onUpload func() // see AfterNextUpload

	intercept ObjectInterceptor // set before the first request; may be nil
}

// storedObject is one version of an object. Its data never changes.
type storedObject struct {
	data     []byte
	modified time.Time
}

// newObjectStore starts the S3 service. It stops when its machine fails.
func (w *World) newObjectStore() *ObjectStore {
	s := &ObjectStore{w: w, machine: w.Net.AddMachine(objectStoreAddr), rng: w.random.stream("object store"),
		objects: map[string]storedObject{}}
	listener, err := s.machine.Listen("tcp", objectStoreAddr.String()+objectStorePort)
	w.must("start the object store", err)
	server := &http.Server{Handler: s, ErrorLog: log.New(io.Discard, "", 0)}
	w.journal.allowError("cannot read from the object store")
	w.Go(func() { server.Serve(listener) })
	return s
}

// SetBehavior sets the faults of the following requests.
func (s *ObjectStore) SetBehavior(b ObjectBehavior) {
	s.w.Logf("the object store behaves: %+v", b)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.behavior, s.failed = b, true
}

// SetDown sets whether the service is unreachable. Connections to it then time out.
func (s *ObjectStore) SetDown(down bool) {
	s.w.Logf("the object store is down: %v", down)
	s.w.Net.SetBlackhole(objectStoreAddr, down)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = true
}

// AfterNextUpload calls fn when the next pack has been stored, before the reply is sent. fn runs in the request's
// goroutine.
func (s *ObjectStore) AfterNextUpload(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onUpload = fn
}

// ObjectInterceptor handles a request for a key, whose body has size bytes. It either calls execute, or reports that the
// bucket is full. It runs in the request's goroutine, and may block.
type ObjectInterceptor func(r *http.Request, key string, size int, execute func()) (full bool)

// hasFailed reports whether the service has ever been down or has misbehaved.
func (s *ObjectStore) hasFailed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failed
}

// Keys returns the keys of all objects, in order.
func (s *ObjectStore) Keys() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.objects))
}

// object returns an object, and whether it exists.
func (s *ObjectStore) object(key string) (storedObject, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	o, found := s.objects[key]
	return o, found
}

// put stores an object, or deletes it if data is nil.
func (s *ObjectStore) put(key string, data []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if data == nil {
		delete(s.objects, key)
		return
	}
	s.objects[key] = storedObject{data, time.Now()}
}

// chooseFault returns the fault of a request, if any, with a random delay and a random number.
func (s *ObjectStore) chooseFault(r *http.Request) (fault ObjectFault, delay time.Duration, random int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.behavior
	isPack := isPackKey(strings.TrimPrefix(r.URL.Path, "/"+objectBucket+"/"))
	if !isPack && (b.OnlyPacks || b.Fault == ObjectCorruptWrite) || b.Probability > 0 && s.rng.Float64() >= b.Probability {
		return "", 0, 0
	}
	return b.Fault, b.Delay/2 + time.Duration(s.rng.Int64N(int64(b.Delay/2)+1)), s.rng.Int()
}

// ServeHTTP implements http.Handler.
func (s *ObjectStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	data, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	fault, delay, random := s.chooseFault(r)
	if fault != "" {
		s.w.countFault("object store: %s", fault)
		s.w.Logf("object store: %s %s: %s", r.Method, r.URL.Path, fault)
	}
	reply := &objectReply{header: w.Header(), status: http.StatusOK}
	reply.header.Set("X-Amz-Request-Id", "1")
	switch fault {
	case "":
		execute := func() { s.execute(reply, r, data) }
		if s.intercept == nil {
			execute()
		} else if s.intercept(r, strings.TrimPrefix(r.URL.Path, "/"+objectBucket+"/"), len(data), execute) {
			reply.fail(http.StatusBadRequest, "XMinioAdminBucketQuotaExceeded")
		}
	case ObjectThrottled:
		reply.fail(http.StatusServiceUnavailable, "SlowDown")
	case ObjectLostRequest:
		panic(http.ErrAbortHandler)
	case ObjectLateRequest:
		s.w.SleepUnlessDone(delay)
		s.execute(reply, r, data)
	case ObjectCorruptWrite:
		s.execute(reply, r, flipBit(data, random))
	default:
		s.execute(reply, r, data)
	}
	switch fault {
	case ObjectLostReply:
		panic(http.ErrAbortHandler)
	case ObjectLateReply:
		s.w.SleepUnlessDone(delay)
	case ObjectCorruptReply:
		reply.body = flipBit(reply.body, random)
	case ObjectShortReply:
		reply.body = reply.body[:random%(len(reply.body)+1)] // Content-Length is unchanged
	}
	w.WriteHeader(reply.status)
	w.Write(reply.body)
}

// flipBit returns a copy of data in which one bit differs, unless data is empty.
func flipBit(data []byte, random int) []byte {
	data = bytes.Clone(data)
	if len(data) > 0 {
		data[random/8%len(data)] ^= 1 << (random % 8)
	}
	return data
}

// execute performs a request without faults.
func (s *ObjectStore) execute(reply *objectReply, r *http.Request, data []byte) {
	bucket, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	switch {
	case bucket != objectBucket:
		reply.fail(http.StatusNotFound, "NoSuchBucket")
	case key == "":
		reply.encode(s.list(r))
	case r.Method == http.MethodPut:
		s.put(key, data)
		s.w.Logf("object store: %s is stored, %d bytes", key, len(data))
		if fn := s.takeOnUpload(key); fn != nil {
			fn()
		}
	case r.Method == http.MethodDelete:
		s.put(key, nil)
		s.w.Logf("object store: %s is deleted", key)
		reply.status = http.StatusNoContent
	default:
		o, found := s.object(key)
		if !found {
			reply.fail(http.StatusNotFound, "NoSuchKey")
			return
		}
		reply.header.Set("ETag", fmt.Sprintf(`"%08x"`, crc32.ChecksumIEEE(o.data)))
		http.ServeContent(reply, r, "", o.modified, bytes.NewReader(o.data))
	}
}

func (s *ObjectStore) takeOnUpload(key string) (fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if isPackKey(key) {
		fn, s.onUpload = s.onUpload, nil
	}
	return fn
}

// objectListing is the reply to ListObjectsV2.
type objectListing struct {
	XMLName               xml.Name `xml:"ListBucketResult"`
	Contents              []listedObject
	IsTruncated           bool
	NextContinuationToken string
}

type listedObject struct {
	Key          string
	Size         int
	LastModified time.Time
}

func (s *ObjectStore) list(r *http.Request) (page objectListing) {
	query := r.URL.Query()
	after := max(query.Get("start-after"), query.Get("continuation-token"))
	for _, key := range s.Keys() {
		o, found := s.object(key)
		if !found || key <= after || !strings.HasPrefix(key, query.Get("prefix")) {
			continue
		}
		if page.IsTruncated = len(page.Contents) == objectPageKeys; page.IsTruncated {
			break
		}
		page.Contents, page.NextContinuationToken = append(page.Contents, listedObject{key, len(o.data), o.modified.UTC()}), key
	}
	return page
}

// objectReply is an http.ResponseWriter that keeps the reply, so that a fault can change it.
type objectReply struct {
	header http.Header
	status int
	body   []byte
}

func (r *objectReply) Header() http.Header    { return r.header }
func (r *objectReply) WriteHeader(status int) { r.status = status }

func (r *objectReply) Write(p []byte) (int, error) {
	r.body = append(r.body, p...)
	return len(p), nil
}

func (r *objectReply) encode(v any) {
	r.header.Set("Content-Type", "application/xml")
	xml.NewEncoder(r).Encode(v)
	r.header.Set("Content-Length", fmt.Sprint(len(r.body)))
}

// fail makes the reply an S3 error.
func (r *objectReply) fail(status int, code string) {
	r.status = status
	r.encode(struct {
		XMLName xml.Name `xml:"Error"`
		Code    string
	}{Code: code})
}
