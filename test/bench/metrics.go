package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
)

// adminGet sends a GET request to the admin socket, for endpoints that the API client does not cover.
func (s *bsmtpd) adminGet(ctx context.Context, path string) (*http.Response, error) {
	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", filepath.Join(s.dataDir(), "admin.sock"))
	}}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://admin"+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := c.Do(req)
	if err == nil && resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		err = fmt.Errorf("%s: %s", path, resp.Status)
	}
	return resp, err
}

// metrics returns the node's metrics, keyed by name and labels without the "bsmtpd_" prefix. The bare name of a
// labeled metric maps to the sum of its series.
func (s *bsmtpd) metrics(ctx context.Context) (map[string]float64, error) {
	resp, err := s.adminGet(ctx, "/metrics")
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	out := map[string]float64{}
	for line := range strings.Lines(string(text)) {
		name, value, ok := strings.Cut(strings.TrimSpace(line), " ")
		if !ok || strings.HasPrefix(line, "#") {
			continue
		}
		v, err := strconv.ParseFloat(value[strings.LastIndexByte(value, ' ')+1:], 64)
		if err != nil {
			continue
		}
		name = strings.TrimPrefix(name, "bsmtpd_")
		if base, _, hasLabels := strings.Cut(name, "{"); hasLabels {
			out[base] += v
		}
		out[name] += v
	}
	return out, nil
}
