# A guest without an operating system, so that the fixtures stay small. It prints "ready", then a dot after
# each delay, and "bug" when RDRAND gives it a rare number.
        .intel_syntax noprefix
        .globl  _start
        .macro  print bytes:vararg
        .irp    byte, \bytes
        mov     al, \byte
        out     dx, al
        .endr
        .endm

_start: mov     edx, 0x3f8
        print   0x72, 0x65, 0x61, 0x64, 0x79
line:   print   0x0a
        mov     ecx, 20000
delay:  dec     ecx
        jnz     delay
        print   0x2e
        rdrand  ebx
        test    bl, 0x3f
        jnz     line
        print   0x62, 0x75, 0x67
        jmp     line
