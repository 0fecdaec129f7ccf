apiVersion: v2
name: tidegate-common
description: Templates that Tidegate's charts share
type: library
version: 0.5.0
