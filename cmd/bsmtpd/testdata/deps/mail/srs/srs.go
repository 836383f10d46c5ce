package srs
