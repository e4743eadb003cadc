# A chat hub of three members. Clients connect to any of them at `adc://lounge:1511`. When a member fails, only its
# own users are disconnected, and they get their nicks back when they reconnect.
apiVersion: quorate.dev/v1alpha1
kind: AdcHub
metadata:
  name: lounge
spec:
  replicas: 3
  hub:
    name: Lounge
    description: Talk about anything
  admission:
    usersMax: 2000
