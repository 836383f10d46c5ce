// Package demo implements "bsmtpd demo", which runs a node and its customers' mail servers on loopback.
package demo
