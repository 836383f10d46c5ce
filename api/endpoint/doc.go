// Package endpoint holds what all API handlers share: registration (Register), caller identity (Caller), authorization
// rules, error responses, request parameters and streaming (Streamer).
package endpoint
